package pack

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"sync"

	"github.com/klauspost/compress/gzip"

	"pace-node/internal/bundle/list"
	"pace-node/internal/format/signed"
)

// archiveWriter builds a bundle's archive. The list of files and the large files come before all others.
type archiveWriter struct {
	large, small [][]byte // the compressed entries
	smallSize    int      // the bytes in small
	unpacked     int64    // the bytes of content so far
}

// zippedEntry is an entry of the archive, compressed by itself. A file that has not changed then gives the same bytes
// in the next archive, and machines need not download them again. Any gzip program reads the result as one stream.
type zippedEntry struct {
	data     []byte
	isLarge  bool
	unpacked int64
}

func (w *archiveWriter) add(entry zippedEntry) {
	w.unpacked += entry.unpacked
	if entry.isLarge {
		w.large = append(w.large, entry.data)
		return
	}
	w.small = append(w.small, entry.data)
	w.smallSize += len(entry.data)
}

// finish adds the list of files, unless that is nil, and returns the archive.
func (w *archiveWriter) finish(files *list.List) ([]byte, error) {
	var first zippedEntry
	if files != nil {
		encoded, err := json.Marshal(files)
		if err != nil {
			return nil, err
		}
		header := tar.Header{Typeflag: tar.TypeReg, Name: signed.FileList, Mode: 0o644}
		if first, err = zipEntry(header, encoded); err != nil {
			return nil, err
		}
		w.unpacked += first.unpacked
	}

	end, err := compress((*tar.Writer).Close, 0)
	if err != nil {
		return nil, err
	}
	return bytes.Join(slices.Concat([][]byte{first.data}, w.large, w.small, [][]byte{end}), nil), nil
}

// zipEntry compresses one entry. For the type signed.TypeLarge, content is the list of the file's pieces.
// It is safe for concurrent use.
func zipEntry(header tar.Header, content []byte) (zippedEntry, error) {
	header.Size = int64(len(content))
	data, err := compress(func(files *tar.Writer) error {
		if err := files.WriteHeader(&header); err != nil {
			return err
		}
		if _, err := files.Write(content); err != nil {
			return err
		}
		return files.Flush()
	}, len(content))
	return zippedEntry{data: data, isLarge: header.Typeflag == signed.TypeLarge, unpacked: header.Size}, err
}

var errArchiveFull = errors.New("the archive is full")

// compressor writes a gzip stream into memory. Its library is several times as fast as Go's own, at a similar ratio.
type compressor struct {
	zipper *gzip.Writer
	output bytes.Buffer
}

// compressors saves allocations, because each has large tables.
var compressors = sync.Pool{New: func() any { return &compressor{zipper: gzip.NewWriter(nil)} }}

// Write takes the output of zipper. It stops at the archive's limit, because the rest would only cost time and memory.
func (c *compressor) Write(data []byte) (int, error) {
	if c.output.Len()+len(data) > signed.MaxArchive {
		return 0, errArchiveFull
	}
	return c.output.Write(data)
}

// compress returns a gzip stream with all that write writes, which is about size bytes.
func compress(write func(*tar.Writer) error, size int) ([]byte, error) {
	c := compressors.Get().(*compressor)
	defer compressors.Put(c)

	c.output.Reset()
	c.output.Grow(min(size, signed.MaxArchive)) // A buffer that grows in steps would need four times the memory.
	c.zipper.Reset(c)
	if err := errors.Join(write(tar.NewWriter(c.zipper)), c.zipper.Close()); err != nil {
		return nil, err
	}
	return bytes.Clone(c.output.Bytes()), nil
}
