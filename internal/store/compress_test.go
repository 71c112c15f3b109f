package store

import (
	"bytes"
	"testing"
)

func TestCompressShrinksDataInWhichAllByteValuesOccur(t *testing.T) {
	counter := make([]byte, PartSize)
	for i := range counter {
		counter[i] = byte(i)
	}
	repeats := bytes.Repeat(randomBytes(1, 512), 512)

	for name, data := range map[string][]byte{"a counter": counter, "a repeated random block": repeats} {
		if size := len(Compress(data)); size > len(data)/2 {
			t.Errorf("%s: %d bytes became %d", name, len(data), size)
		}
	}
}

// BenchmarkTryCompress measures what a source pays to find out that a part is compressed already.
func BenchmarkTryCompress(b *testing.B) {
	data := randomBytes(1, PartSize)
	for b.Loop() {
		tryCompress(data)
	}
}
