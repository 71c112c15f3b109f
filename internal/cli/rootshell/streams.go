package rootshell

import (
	"fmt"
	"io"
)

// limitedBuffer is a buffer that refuses to grow beyond maxAnswer.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(data []byte) (int, error) {
	if len(b.data)+len(data) > maxAnswer {
		return 0, errInvalidAnswer
	}
	b.data = append(b.data, data...)
	return len(data), nil
}

// progressWriter calls progress after each write.
type progressWriter struct {
	to       io.Writer
	progress func()
}

func (w progressWriter) Write(data []byte) (int, error) {
	defer w.progress()
	return w.to.Write(data)
}

// exactReader reads a number of bytes, and fails with errInput if there are fewer.
type exactReader struct {
	from io.Reader
	left int64
}

func (r *exactReader) Read(data []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	n, err := r.from.Read(data[:min(int64(len(data)), r.left)])
	r.left -= int64(n)
	if err != nil && r.left > 0 {
		return n, fmt.Errorf("%w: %v", errInput, err)
	}
	return n, nil
}
