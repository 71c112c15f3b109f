package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/system/durable"
)

// A transfer builds a file from chunks: pieces that are identified by their hashes. It first copies the chunks that
// this machine already has in other files. The missing chunks then arrive in parts, one part for each request.
//
// Each transfer has an owner, such as the signing key that pushes the file. Owners do not block each other.

// partialName is the end of an unfinished file's name. It says whether the transfer is a download or an upload.
// Each owner has at most one download and one upload at a time.
// The file of an interrupted transfer stays, so that the owner's next transfer can reuse its chunks.
type partialName string

const (
	partialSuffix = ".partial"

	partialDownload partialName = "download" + partialSuffix
	partialUpload   partialName = "upload" + partialSuffix
)

// ErrInterrupted means that a part does not continue the transfer. The sender must begin again.
var ErrInterrupted = api.Busy("the transfer of the bundle was interrupted", "Push again.")

var errMismatch = api.Refuse("the bundle does not match its digest", "Push again.")

// Transfer is a file that is being put together. It is not safe for concurrent use.
type Transfer struct {
	File File

	store   *Shared
	path    string // of the unfinished file; Complete renames it
	chunks  index
	missing []chunk
	head    []byte // the start of the first missing chunk, if a part has ended inside it
}

// of returns the name of an owner's unfinished file: 16 hex digits of the owner's hash, and then kind.
func (kind partialName) of(owner string) string {
	return fmt.Sprintf("%.16s-%s", Identify([]byte(owner)).Digest, kind)
}

// BeginUpload starts a transfer for which the caller passes each part to Transfer.Add.
// chunks is the list of f's chunks, as ListChunks encodes it.
// The new upload replaces that owner's earlier upload, but not those of other owners.
//
// The number of owners must be small. Each may leave two files behind: an unfinished upload, and a complete file that
// the fleet's state does not name.
func (s *Shared) BeginUpload(owner string, f File, chunks []byte) (*Transfer, error) {
	return s.begin(partialUpload, owner, f, chunks)
}

// begin starts a transfer of f, with all of its chunks that the store already has.
func (s *Shared) begin(kind partialName, owner string, f File, encodedIndex []byte) (*Transfer, error) {
	if err := s.validate(f); err != nil {
		return nil, err
	}
	chunks, err := decodeIndex(encodedIndex, f.Size)
	if err != nil {
		return nil, err
	}
	if err := durable.MakeFolder(s.cfg.Dir); err != nil {
		return nil, err
	}

	// Protect f from deletion until the fleet's state names it. The owner's previous new file loses that protection.
	s.expect(owner, f.Digest)

	// Delete the files that are neither needed nor protected. Do that last, because fill copies chunks from them.
	defer func() {
		_, _, _ = s.prune(s.needsOrNone) // After a failure, the next transfer tries again.
	}()

	t := &Transfer{File: f, store: s, path: s.path(kind.of(owner)), chunks: chunks, missing: chunks}

	// Fill a second file, because t.path may hold an interrupted transfer from which fill copies chunks.
	next := t.path + ".new"
	if err := s.fill(t, next); err != nil {
		_ = os.Remove(next) // It may have filled the disk.
		return nil, err
	}
	return t, durable.Replace(next, t.path) // After a power cut, the next transfer verifies whichever file is there.
}

// fill creates a file at path, and copies t's chunks to it from the store's other files.
// It removes the copied chunks from t.missing.
func (s *Shared) fill(t *Transfer, path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	sources := []*Shared{s}
	if s.cfg.Seed != nil { // Seed is another store on this machine.
		sources = append(sources, s.cfg.Seed)
	}
	for _, source := range sources {
		for _, name := range source.newestFirst() {
			// Skip the files of other transfers. Otherwise a stolen key could keep a large transfer open, and every
			// other transfer would have to read it first.
			isOtherTransfer := strings.Contains(name, partialSuffix) && source.path(name) != t.path
			if len(t.missing) == 0 || isOtherTransfer {
				continue
			}
			if t.missing, err = source.copyChunks(file, t.missing, name); err != nil {
				return err
			}
		}
	}
	return file.Close()
}

// newestFirst returns the names of the store's files, with the most recently modified file first.
func (s *Shared) newestFirst() []string {
	var files []os.FileInfo
	entries, _ := os.ReadDir(s.cfg.Dir)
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

// copyChunks copies each wanted chunk that the named file contains, and returns the chunks that are still missing.
// If the named file cannot be read, all wanted chunks are still missing.
func (s *Shared) copyChunks(to io.WriterAt, wanted []chunk, name string) (missing []chunk, err error) {
	available, _ := s.index(name)
	source, err := os.Open(s.path(name))
	if err != nil {
		return wanted, nil
	}
	defer source.Close()

	offsets := make(map[chunkID]int64, len(available))
	for _, c := range available {
		offsets[c.id] = c.offset
	}

	isPartial := strings.HasSuffix(name, partialSuffix)
	buffer := make([]byte, maxChunk)
	for _, c := range wanted {
		data := buffer[:c.size]
		offset, found := offsets[c.id]
		// An unfinished file has holes. Chunks are cut by content, so the cuts next to a hole differ, and the file's
		// index can miss a chunk that is there. So also try the offset that the chunk has in the complete file.
		if !found && isPartial {
			offset = c.offset
			found = true
		}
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

// Wanted returns the next part to add, or the size 0 if nothing is missing.
// A part may span chunks that are there already, because a request for each gap would take longer.
func (t *Transfer) Wanted() (offset, size int64) { return t.wanted(PartSize) }

// wanted returns the next part to add, with at most maxSize bytes. The part ends where a missing chunk ends.
// Only if even the first missing chunk does not fit, the part has maxSize bytes and ends inside that chunk.
func (t *Transfer) wanted(maxSize int64) (offset, size int64) {
	if len(t.missing) == 0 {
		return 0, 0
	}

	offset = t.missing[0].offset + int64(len(t.head))
	size = maxSize
	for _, c := range t.missing {
		if c.end()-offset > maxSize {
			break
		}
		size = c.end() - offset
	}
	return offset, size
}

// Left returns how many bytes are left to transfer.
func (t *Transfer) Left() (total int64) {
	for _, c := range t.missing {
		total += c.size
	}
	return total - int64(len(t.head))
}

// Add verifies and writes the part that Wanted has asked for.
func (t *Transfer) Add(offset int64, part []byte) error {
	wantedOffset, wantedSize := t.Wanted()
	if wantedSize == 0 {
		return ErrInterrupted // Nothing is missing.
	}
	if offset != wantedOffset || int64(len(part)) != wantedSize {
		return ErrInterrupted
	}
	return t.add(part)
}

// add takes the part that wanted has asked for, and writes each chunk that is now whole.
// At the first chunk whose hash is wrong, add stops and returns errMismatch.
func (t *Transfer) add(part []byte) error {
	start := t.missing[0].offset // where data starts in the file
	data := part
	if len(t.head) > 0 {
		data = append(t.head, part...)
	}

	t.head = nil
	if t.missing[0].size > int64(len(data)) {
		t.head = data // The first chunk is still incomplete, so its hash cannot be checked yet.
		return nil
	}

	file, err := os.OpenFile(t.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	// A wrong hash is kept apart from err. A write error deletes the file, but after a wrong hash the file stays, so
	// that the next transfer can reuse its chunks.
	var mismatch error
	for err == nil && len(t.missing) > 0 {
		next := t.missing[0]
		if next.end()-start > int64(len(data)) {
			break // This chunk belongs to a later part.
		}

		content := data[next.offset-start : next.end()-start]
		if idOf(content) != next.id {
			mismatch = errMismatch
			break
		}
		_, err = file.WriteAt(content, next.offset)
		t.missing = t.missing[1:]
	}

	if err := errors.Join(err, file.Close()); err != nil {
		_ = os.Remove(t.path) // It may have filled the disk, and then a voter cannot write the fleet's log.
		return err
	}
	return mismatch
}

// Complete verifies the file, syncs it to disk, and renames it to its digest.
func (t *Transfer) Complete() error {
	err := checkDigest(t.path, t.File.Digest)
	if errors.Is(err, errWrongDigest) {
		return errMismatch
	}
	if err != nil {
		return err
	}

	file, err := os.OpenFile(t.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		_ = os.Remove(t.path) // Some file systems report a full disk only now.
		return err
	}

	// records caches when each file was verified. Hold the lock until the file and its record agree again.
	t.store.mu.Lock()
	defer t.store.mu.Unlock()
	delete(t.store.records, t.File.Digest) // Forget the last verification, which may be of a damaged copy.
	path := t.store.path(t.File.Digest)
	if err := durable.Rename(t.path, path); err != nil {
		return err
	}

	// Record the file as verified. Other machines may ask for it at once, and would time out while a slow machine
	// reads it again.
	if info, err := os.Stat(path); err == nil {
		t.store.records[t.File.Digest] = record{verified: time.Now(), modified: info.ModTime(), chunks: t.chunks}
	}
	return nil
}
