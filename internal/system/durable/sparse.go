package durable

import (
	"bytes"
	"os"
)

// zeros is an empty block of a file system.
var zeros [4096]byte

// SparseWriter fills an empty file, and leaves a hole for each block of zeros. Set the file's size afterwards.
//
// A huge sparse file costs alice no space. Without the holes, the executor's copies of such files would fill the disk.
type SparseWriter struct {
	File   *os.File
	offset int64
}

func (w *SparseWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		// Take all blocks up to the next one of the other kind, so that data is written in few calls.
		isHole := startsWithHole(rest)
		size := 0
		for size < len(rest) && startsWithHole(rest[size:]) == isHole {
			size = min(size+len(zeros), len(rest))
		}

		if !isHole {
			if _, err := w.File.WriteAt(rest[:size], w.offset); err != nil {
				return len(p) - len(rest), err
			}
		}
		w.offset += int64(size)
		rest = rest[size:]
	}
	return len(p), nil
}

func startsWithHole(data []byte) bool { return bytes.HasPrefix(data, zeros[:]) }
