package ui

import (
	"os"
	"testing"
)

func TestClosedReaderIsABrokenPipe(t *testing.T) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	reader.Close()

	if _, err := writer.WriteString("more"); !IsBrokenPipe(err) {
		t.Errorf("%v does not count as a broken pipe", err)
	}
}
