package rollout

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/statedir"
)

// partialName is the file of one kind of transfer. There is at most one transfer of each kind at a time.
// The file of an interrupted transfer stays, so that the next one finds its chunks.
type partialName string

const (
	partialDownload partialName = "download.partial"
	partialUpload   partialName = "upload.partial"
)

var errInterrupted = api.Busy("the transfer of the bundle was interrupted", "Push again.")

// partial is a bundle file that is being put together. It is not safe for concurrent use.
type partial struct {
	store   *store
	bundle  fleet.Bundle
	path    string // for now
	target  string // once it is complete
	missing []chunk
}

// begin starts a transfer of b, with all of its chunks that the store already has.
func (s *store) begin(name partialName, b fleet.Bundle, encodedIndex []byte) (*partial, error) {
	target, err := s.path(b)
	if err != nil {
		return nil, err
	}
	chunks, err := decodeIndex(encodedIndex, b.Size)
	if err != nil {
		return nil, err
	}
	if err := statedir.MakeFolder(s.dir); err != nil {
		return nil, err
	}

	s.expect(b.Digest)
	defer s.prune() // Only now, because the old files have chunks to give.

	p := &partial{store: s, bundle: b, path: filepath.Join(s.dir, string(name)), target: target, missing: chunks}
	next := p.path + ".new"
	if err := s.fill(p, next); err != nil {
		_ = os.Remove(next) // It may have filled the disk.
		return nil, err
	}
	return p, statedir.Rename(next, p.path)
}

// fill creates a file at path, and copies p's chunks to it from the store's other files.
func (s *store) fill(p *partial, path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	for _, name := range s.newestFirst() {
		if len(p.missing) == 0 || name == filepath.Base(path) {
			continue
		}
		if p.missing, err = s.copyChunks(file, p.missing, name); err != nil {
			return err
		}
	}
	return file.Close()
}

// newestFirst returns the names of the store's files.
func (s *store) newestFirst() []string {
	var files []os.FileInfo
	entries, _ := os.ReadDir(s.dir)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })

	var names []string
	for _, file := range files {
		names = append(names, file.Name())
	}
	return names
}

// copyChunks writes those wanted chunks that the named file has, and returns the rest. An unreadable file has none.
func (s *store) copyChunks(to io.WriterAt, wanted []chunk, name string) (missing []chunk, err error) {
	available, _ := s.index(name)
	source, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		return wanted, nil
	}
	defer source.Close()

	offsets := make(map[chunkID]int64, len(available))
	for _, c := range available {
		offsets[c.id] = c.offset
	}

	buffer := make([]byte, maxChunk)
	for _, c := range wanted {
		data := buffer[:c.size]
		offset, found := offsets[c.id]
		if found {
			_, err := source.ReadAt(data, offset)
			found = err == nil && idOf(data) == c.id // The disk may have damaged it since.
		}

		if !found {
			missing = append(missing, c)
		} else if _, err := to.WriteAt(data, c.offset); err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// wanted returns the next part to add, or the size 0 if nothing is missing.
// A part may span chunks that are there already, because a request for each gap would take longer.
func (p *partial) wanted() (offset, size int64) {
	if len(p.missing) == 0 {
		return 0, 0
	}

	offset = p.missing[0].offset
	for _, c := range p.missing {
		if c.end()-offset > PartSize {
			break
		}
		size = c.end() - offset
	}
	return offset, size
}

// missingBytes returns how much is left to transfer.
func (p *partial) missingBytes() (total int64) {
	for _, c := range p.missing {
		total += c.size
	}
	return total
}

// add writes the part that wanted has asked for.
func (p *partial) add(offset int64, part []byte) error {
	if wantedOffset, size := p.wanted(); offset != wantedOffset || int64(len(part)) != size {
		return errInterrupted
	}

	file, err := os.OpenFile(p.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(part, offset)
	if err := errors.Join(err, file.Close()); err != nil {
		_ = os.Remove(p.path) // It may have filled the disk, and then a voter cannot write the fleet's log.
		return err
	}

	end := offset + int64(len(part))
	for len(p.missing) > 0 && p.missing[0].end() <= end {
		p.missing = p.missing[1:]
	}
	return nil
}

// complete verifies the file, and gives it its name durably.
func (p *partial) complete() error {
	file, err := os.OpenFile(p.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != p.bundle.Digest {
		return api.Refuse("the bundle does not match its digest", "Push again.")
	}

	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		_ = os.Remove(p.path) // Some file systems report a full disk only now.
		return err
	}
	defer p.store.forget(p.bundle.Digest)
	return statedir.Rename(p.path, p.target)
}
