package buffers

import "testing"

func TestABufferThatKeepsLosingItsHeaderIsNeverTooShort(t *testing.T) {
	for range 2 * (capacity - largest) {
		for _, size := range []int{1, smallest, largest} {
			b := Get(size)
			if len(b) != size {
				t.Fatalf("got %d bytes, want %d", len(b), size)
			}
			Put(b[1:])
		}
	}
}
