package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
)

// This file keeps the lists of a Pieces store, and deletes the pieces that no list names.
//
// On a voter, a list stays as long as the fleet's state names its bundle. During an upload, the state does not name the
// bundle yet. Such a list stays for a day after its last use, so that an interrupted push can continue.
// A learner's state names no bundles. It keeps its lists until its next download is complete; see KeepOnly.

const (
	// uploadLifetime is how long an unused list stays although the fleet's state has never named its bundle.
	uploadLifetime = 24 * time.Hour
	// startGrace is how long a list stays after a restart in any case. The fleet's state may still be catching up.
	startGrace = time.Hour
	// uploadIdleAfter is how long after its last use an upload still counts as running.
	uploadIdleAfter = 10 * time.Minute
	// maxUploads is how many lists each owner may have whose bundles the fleet's state does not name.
	// A further list replaces the one that was used longest ago.
	maxUploads = 8
)

// ErrNoList means that the store does not know a bundle's pieces. AddList fixes that.
var ErrNoList = errors.New("the list of the bundle's pieces is missing")

// list is what the store remembers about a bundle's list. The pieces themselves are only in the list's file.
type list struct {
	owner     string    // the limited signing key that has pushed the bundle, or ""
	used      time.Time // when the list was added, or Use was called; also its file's modification time
	uploaded  bool      // Use has been called in this process, so an upload has begun; it may be incomplete
	committed bool      // the fleet's state has named the bundle
	evicted   bool      // its pieces have made room for another bundle

	counted  bool  // left is known
	left     int64 // the bytes of the missing pieces
	arriving int64 // the bytes of missing pieces that a download has received so far
}

// isUploading reports whether the bundle's upload is running.
func (l *list) isUploading() bool {
	return l.uploaded && !l.committed && time.Since(l.used) < uploadIdleAfter
}

func (s *Pieces) listsDir() string              { return filepath.Join(s.cfg.Dir, "lists") }
func (s *Pieces) listPath(bundle string) string { return filepath.Join(s.listsDir(), bundle) }

// loadLists finds the lists of an earlier process. Each counts as an idle upload, until Prune sees it in the state.
func (s *Pieces) loadLists() {
	// Ignore errors. The folder is missing before the first large file, and any other problem shows at the next write.
	_ = durable.SweepTemp(s.listsDir())
	entries, _ := os.ReadDir(s.listsDir())
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil || !terms.ValidDigest(entry.Name()) {
			continue
		}
		unusedFor := min(max(time.Since(info.ModTime()), 0), uploadLifetime-startGrace)
		s.lists[entry.Name()] = &list{used: time.Now().Add(-unusedFor)}
	}
	s.hasOrphans = true // That process may have ended between deleting a list and deleting its pieces.
}

// listOf returns a copy of what the store remembers about a bundle's list.
func (s *Pieces) listOf(bundle string) (_ list, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.lists[bundle]; l != nil {
		return *l, true
	}
	return list{}, false
}

// allLists returns a copy of what the store remembers about each list, by bundle.
func (s *Pieces) allLists() map[string]list {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]list, len(s.lists))
	for bundle, l := range s.lists {
		all[bundle] = *l
	}
	return all
}

// editList calls edit with a bundle's list, if the store has it.
func (s *Pieces) editList(bundle string, edit func(*list)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.lists[bundle]; l != nil {
		edit(l)
	}
}

// forgetCounts makes Left count the missing pieces again. Call it after a piece that some list names was deleted.
func (s *Pieces) forgetCounts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.lists {
		l.counted = false
	}
}

// HasList reports whether the store knows a bundle's pieces.
func (s *Pieces) HasList(bundle string) bool {
	_, found := s.listOf(bundle)
	return found
}

// Use records that owner is uploading a bundle's pieces, so that nothing takes their room meanwhile.
// It refuses an upload that starts, or that continues after it was idle, if owner would exceed its share of the room.
func (s *Pieces) Use(bundle, owner string) error {
	var wasRunning bool
	s.editList(bundle, func(l *list) {
		wasRunning = l.isUploading()
		l.owner = owner
		l.used = time.Now()
		l.uploaded = true
	})
	// Without this record, a voter that is switched off every night would keep an abandoned upload for ever.
	_ = os.Chtimes(s.listPath(bundle), time.Time{}, time.Now()) // If that fails, the list only expires earlier.

	if wasRunning || owner == "" {
		return nil
	}
	return s.checkShare(bundle)
}

// AddList stores the list of the pieces of a bundle's large files. Call it before Put or Fetch.
//
// The caller must verify owner, or made-up owners could fill the disk with lists.
func (s *Pieces) AddList(bundle, owner string, files []signed.LargeFile) error {
	if !terms.ValidDigest(bundle) { // It may come from another machine, and must not lead out of the folder.
		return errors.New("the bundle's digest is invalid")
	}

	// Name each piece once. A disk image, for example, has thousands of pieces with nothing but zeros.
	var pieces signed.Pieces
	seen := map[signed.Piece]bool{}
	for _, file := range files {
		for _, piece := range file.Pieces {
			if !seen[piece] {
				seen[piece] = true
				pieces = append(pieces, piece)
			}
		}
	}

	s.sweeping.Lock()
	defer s.sweeping.Unlock()
	if err := s.writeList(bundle, pieces); err != nil {
		return err
	}

	s.mu.Lock()
	s.lists[bundle] = &list{owner: owner, used: time.Now()}
	s.mu.Unlock()
	s.limitUploads(owner)
	return nil
}

// writeList writes a list's file, which starts with the SHA-256 of the rest.
// Without that checksum, a damaged list would make the store delete good pieces.
func (s *Pieces) writeList(bundle string, pieces signed.Pieces) error {
	if err := errors.Join(durable.MakeFolder(s.cfg.Dir), durable.MakeFolder(s.listsDir())); err != nil {
		return err
	}
	encoded := pieces.Encode()
	sum := sha256.Sum256(encoded)
	return durable.WriteFileAtomic(s.listPath(bundle), slices.Concat(sum[:], encoded), 0o600, nil)
}

// readList returns a bundle's pieces. If the list's file is gone or damaged, it forgets the list, so that its caller
// adds it again from the bundle's file.
func (s *Pieces) readList(bundle string) (signed.Pieces, error) {
	if !s.HasList(bundle) {
		return nil, ErrNoList
	}
	data, err := os.ReadFile(s.listPath(bundle))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the list of the bundle's pieces: %w", err)
	}

	if len(data) >= sha256.Size {
		stored, encoded := data[:sha256.Size], data[sha256.Size:]
		if sum := sha256.Sum256(encoded); bytes.Equal(stored, sum[:]) {
			return signed.DecodePieces(encoded)
		}
	}
	s.dropList(bundle)
	return nil, ErrNoList
}

// dropList deletes a list. The next sweep deletes the pieces that only this list has named.
func (s *Pieces) dropList(bundle string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.lists, bundle)
	_ = os.Remove(s.listPath(bundle)) // If the file stays, the next process takes it for an idle upload.
	s.hasOrphans = true
}

// markCommitted marks the lists of the bundles in PiecesConfig.Kept as committed. It returns those bundles.
func (s *Pieces) markCommitted() (_ map[string]Kept, known bool) {
	bundles, known := s.cfg.Kept()
	kept := make(map[string]Kept, len(bundles))
	for _, k := range bundles {
		kept[k.Bundle] = k
		s.editList(k.Bundle, func(l *list) {
			l.committed = true
			l.owner = k.Owner
		})
	}
	return kept, known
}

// limitUploads drops the oldest of owner's lists that the fleet's state does not name, if there are too many.
func (s *Pieces) limitUploads(owner string) {
	kept, _ := s.markCommitted()
	uploads := s.allLists()
	maps.DeleteFunc(uploads, func(bundle string, l list) bool {
		_, isKept := kept[bundle]
		return isKept || l.owner != owner
	})

	oldestFirst := byLastUse(uploads)
	for _, bundle := range oldestFirst[:max(len(oldestFirst)-maxUploads, 0)] {
		s.dropList(bundle)
	}
}

// byLastUse returns the bundles of lists, beginning with the one that was used longest ago.
func byLastUse(lists map[string]list) []string {
	return slices.SortedFunc(maps.Keys(lists), func(a, b string) int { return lists[a].used.Compare(lists[b].used) })
}

// Prune deletes the lists that a voter no longer needs, and their pieces. On a learner, it does nothing.
func (s *Pieces) Prune() error {
	s.sweeping.Lock()
	defer s.sweeping.Unlock()

	kept, known := s.markCommitted()
	if !known {
		return nil
	}
	for bundle, l := range s.allLists() {
		_, isKept := kept[bundle]
		awaitsCommit := !l.committed && time.Since(l.used) < uploadLifetime
		if !isKept && !awaitsCommit {
			s.dropList(bundle)
		}
	}
	return s.sweepOrphans()
}

// KeepOnly deletes all lists but that of a learner's latest download, and their pieces. On a voter, it does nothing.
// Call it when that download is complete. Until then, the earlier bundle may still become the learner's target again.
func (s *Pieces) KeepOnly(bundle string) error {
	s.sweeping.Lock()
	defer s.sweeping.Unlock()

	if _, isVoter := s.cfg.Kept(); isVoter {
		return nil
	}
	for other := range s.allLists() {
		if other != bundle {
			s.dropList(other)
		}
	}
	return s.sweepOrphans()
}

// sweepOrphans deletes the pieces that no list names, if there may be any. The caller holds s.sweeping.
func (s *Pieces) sweepOrphans() error {
	s.mu.Lock()
	hasOrphans := s.hasOrphans
	s.hasOrphans = false
	s.mu.Unlock()
	if !hasOrphans {
		return nil
	}

	err := s.sweep(slices.Collect(maps.Keys(s.allLists())))
	if err != nil {
		s.mu.Lock()
		s.hasOrphans = true
		s.mu.Unlock()
	}
	return err
}

// sweep deletes all pieces but those of these bundles. The caller holds s.sweeping.
func (s *Pieces) sweep(bundles []string) error {
	keep, err := s.piecesOf(bundles)
	if err != nil {
		return err
	}

	// Without the list of a required bundle, any piece may be one of that bundle's. This happens after a restore,
	// which brings back pieces but no lists.
	kept, _ := s.cfg.Kept()
	for _, k := range kept {
		if k.Required && !s.HasList(k.Bundle) {
			return ErrNoList
		}
	}

	var failure error
	err = s.eachStored(func(piece signed.Piece) error {
		if keep.has(piece) {
			return nil
		}
		if err := os.Remove(s.path(piece)); err != nil { // On Windows, it fails while the piece is being read.
			failure = err
		}
		return nil
	})
	return cmp.Or(err, failure)
}

// pieceSet has the sizes of pieces, by keyOf. Whole digests would take four times the memory.
type pieceSet map[uint64]uint32

var keySeed = maphash.MakeSeed()

// keyOf returns a key that no sender can make equal for two pieces. A list may name any digest with any size, so with
// a predictable key, a limited key could have all of its pieces counted as one.
func keyOf(piece signed.Piece) uint64 { return maphash.Comparable(keySeed, piece) }

// add counts a piece with at least one block of the disk, because even a piece of one byte takes that much.
func (set pieceSet) add(piece signed.Piece) {
	const blockSize = 4096
	set[keyOf(piece)] = max(piece.Size, blockSize)
}

func (set pieceSet) has(piece signed.Piece) bool { return set[keyOf(piece)] != 0 }

func (set pieceSet) size() (total int64) {
	for _, size := range set {
		total += int64(size)
	}
	return total
}

// piecesOf returns the pieces that the lists of these bundles name.
func (s *Pieces) piecesOf(bundles []string) (pieceSet, error) {
	set := pieceSet{}
	for _, bundle := range bundles {
		pieces, err := s.readList(bundle)
		if err != nil {
			return nil, err
		}
		for _, piece := range pieces {
			set.add(piece)
		}
	}
	return set, nil
}
