package pack

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"slices"

	"pace-node/internal/bundle/list"
	"pace-node/internal/format/signed"
)

// archiveWriter builds a bundle's archive. The list of files and the large files come before all others.
type archiveWriter struct {
	list, large, small bytes.Buffer

	zipped   *gzip.Writer // reused, because it is large
	unpacked int64        // the bytes of content so far
}

// newArchiveWriter reserves room for small files of this total size. A buffer that grows would need four times the
// memory, before an archive that is too large is refused.
func newArchiveWriter(size int64) *archiveWriter {
	const overshoot = 2 << 20 // write notices the limit only after it has passed it.
	w := &archiveWriter{zipped: gzip.NewWriter(nil)}
	w.small.Grow(int(min(size, signed.MaxArchive+overshoot)))
	return w
}

// add writes an entry. For the type signed.TypeLarge, content is the list of the file's pieces.
func (w *archiveWriter) add(header tar.Header, content []byte) error {
	if header.Typeflag == signed.TypeLarge {
		return w.write(&w.large, header, content)
	}
	return w.write(&w.small, header, content)
}

// finish adds the list of files, unless that is nil, and returns the archive.
func (w *archiveWriter) finish(files *list.List) ([]byte, error) {
	if files != nil {
		encoded, err := json.Marshal(files)
		if err != nil {
			return nil, err
		}
		header := tar.Header{Typeflag: tar.TypeReg, Name: signed.FileList, Mode: 0o644}
		if err := w.write(&w.list, header, encoded); err != nil {
			return nil, err
		}
	}

	w.zipped.Reset(&w.small)
	if err := errors.Join(tar.NewWriter(w.zipped).Close(), w.zipped.Close()); err != nil {
		return nil, err
	}
	return slices.Concat(w.list.Bytes(), w.large.Bytes(), w.small.Bytes()), nil
}

// write compresses one entry by itself. A file that has not changed then gives the same bytes in the next archive,
// and machines need not download them again. Any gzip program reads the result as one stream.
func (w *archiveWriter) write(section *bytes.Buffer, header tar.Header, content []byte) error {
	header.Size = int64(len(content))
	w.unpacked += header.Size

	w.zipped.Reset(section)
	files := tar.NewWriter(w.zipped)
	if err := files.WriteHeader(&header); err != nil {
		return err
	}
	for part := range slices.Chunk(content, 1<<20) {
		if section.Len() > signed.MaxArchive {
			return nil // The caller refuses this archive, so the rest would only cost time and memory.
		}
		if _, err := files.Write(part); err != nil {
			return err
		}
	}
	return errors.Join(files.Flush(), w.zipped.Close())
}
