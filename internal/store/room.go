package store

import (
	"fmt"
	"maps"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// This file decides whether a bundle's pieces fit on the disk, and which other pieces are deleted to make room.
//
// Pieces are in use if a machine needs their bundle, or if their upload is running. All other pieces are spare: those
// of idle uploads, and those that only a rollback would need. Say a voter keeps three versions of a video, in #41, #42
// and #43, and all machines have #43. If #44 does not fit, the voter deletes the video of #41, and then that of #42.
// If #44 would not fit even then, the voter deletes nothing.
// The spare pieces of limited keys go before all others. So a stolen key cannot crowd out an operator's rollback by
// pushing again and again.

// space returns the disk space, or the zero value if it is unknown. A write then finds out whether there is room.
func (s *Pieces) space() durable.DiskSpace {
	space, err := s.cfg.Space()
	if err != nil {
		return durable.DiskSpace{}
	}
	return space
}

// MakeRoom makes sure that a bundle's missing pieces fit on the disk, together with extra bytes that the caller needs
// there. It deletes spare pieces if that is necessary, and is enough.
//
// Otherwise the error is a *durable.NoRoomError. The store then gives up the bundle's list and the pieces that have
// arrived for it, so that a failed transfer leaves nothing behind. A bundle that the fleet's state names stays.
func (s *Pieces) MakeRoom(bundle string, extra int64) error {
	missing, err := s.Missing(bundle)
	if err != nil {
		return err
	}
	s.editList(bundle, func(l *list) { l.evicted = false })

	checkRoom := func() error { return s.space().CheckRoom(s.cfg.Dir, missing.Size()+extra) }
	if checkRoom() == nil {
		return nil
	}

	s.deleteSpare(bundle, missing.Size()+extra)
	if err := checkRoom(); err != nil {
		s.abandon(bundle)
		return err
	}
	return nil
}

// Fits reports whether a bundle's missing pieces fit on the disk without deleting any others, and still leave room for
// the missing pieces of the bundles in use.
//
// A bundle that has made room does not fit until MakeRoom is called for it. That room may look free, although root is
// about to fill it with its copy of a large file.
func (s *Pieces) Fits(bundle string) bool {
	if l, _ := s.listOf(bundle); l.evicted {
		return false
	}

	var needed int64
	inUse, _ := s.sortByUse(bundle)
	for _, other := range inUse {
		left, _ := s.Left(other)
		needed += left
	}
	return s.space().CheckRoom(s.cfg.Dir, needed) == nil
}

// deleteSpare deletes spare pieces until size bytes fit. It deletes none if all of them together are too few.
// After an error it just stops, and its caller finds that there is no room.
func (s *Pieces) deleteSpare(bundle string, size int64) {
	s.sweeping.Lock()
	defer s.sweeping.Unlock()

	inUse, spare := s.sortByUse(bundle)
	_, spareBytes, err := s.measure(inUse)
	atBest := s.space()
	atBest.Free += uint64(spareBytes)
	if err != nil || atBest.CheckRoom(s.cfg.Dir, size) != nil {
		return
	}

	// The lists stay, so that the pieces can come back from another voter for a rollback.
	defer s.forgetCounts()
	// Give up one more spare bundle in each round. Begin with none, because there may be pieces that no list names.
	for givenUp := range len(spare) + 1 {
		for _, other := range spare[:givenUp] {
			s.editList(other, func(l *list) { l.evicted = true })
		}
		if err := s.sweep(slices.Concat(inUse, spare[givenUp:])); err != nil {
			return
		}
		if s.space().CheckRoom(s.cfg.Dir, size) == nil {
			return
		}
	}
}

// sortByUse divides the bundles of all lists into those in use, and the spare ones. current counts as in use.
// The spare bundles are in the order in which they give up their room: those of limited keys before the others.
// In each of these groups, idle uploads come first, and then the oldest pushes.
func (s *Pieces) sortByUse(current string) (inUse, spare []string) {
	kept, _ := s.markCommitted()
	all := s.allLists()
	lists := maps.Clone(all)
	for bundle, l := range all {
		if bundle == current || kept[bundle].Required || l.isUploading() {
			inUse = append(inUse, bundle)
			delete(lists, bundle)
		}
	}

	var pushes []string
	newestFirst, _ := s.cfg.Kept()
	for _, k := range slices.Backward(newestFirst) {
		if _, isSpare := lists[k.Bundle]; isSpare {
			pushes = append(pushes, k.Bundle)
			delete(lists, k.Bundle)
		}
	}

	var ofLimitedKeys, ofOperators []string
	for _, bundle := range slices.Concat(byLastUse(lists), pushes) {
		if all[bundle].owner != "" {
			ofLimitedKeys = append(ofLimitedKeys, bundle)
		} else {
			ofOperators = append(ofOperators, bundle)
		}
	}
	return inUse, slices.Concat(ofLimitedKeys, ofOperators)
}

// measure returns the bytes of all stored pieces, and of those among them that none of these bundles has.
func (s *Pieces) measure(bundles []string) (all, others int64, err error) {
	named, err := s.piecesOf(bundles)
	if err != nil {
		return 0, 0, err
	}
	err = s.eachStored(func(piece signed.Piece) error {
		all += int64(piece.Size)
		if !named.has(piece) {
			others += int64(piece.Size)
		}
		return nil
	})
	return all, others, err
}

// checkShare refuses a limited key's new bundle if it would let all limited keys together use more than half of the
// room for pieces. So a stolen pipeline key cannot leave an operator without room. Spare pieces do not count, and nor
// do those that an unlimited key's bundle needs too. After a refusal, the store gives up the bundle, as in MakeRoom.
func (s *Pieces) checkShare(bundle string) error {
	space := s.space()
	if isUnknown := space.Size == 0; isUnknown {
		return nil
	}

	inUse, _ := s.sortByUse(bundle)
	lists := s.allLists()
	ofOperators := slices.DeleteFunc(slices.Clone(inUse), func(other string) bool { return lists[other].owner != "" })
	everybody, err := s.piecesOf(inUse)
	if err != nil {
		return err
	}
	operators, err := s.piecesOf(ofOperators)
	if err != nil {
		return err
	}
	stored, _, err := s.measure(nil)
	if err != nil {
		return err
	}

	needed := everybody.size() - operators.size()
	share := max(int64(space.Free)+stored-space.Reserve(), 0) / 2
	if needed <= share {
		return nil
	}
	s.abandon(bundle)
	const megabyte = 1e6
	return api.Refuse(fmt.Sprintf("limited keys may use half of a voter's room for large files, which is %.0f MB, "+
		"but their pushes would need %.0f MB", float64(share)/megabyte, float64(needed)/megabyte),
		"Free some space on the voters, or push with a key that has no limit.")
}

// abandon deletes the list of a bundle that does not fit, and the pieces that only this list names.
// It does nothing if the fleet's state names the bundle, because other machines may still need those pieces.
func (s *Pieces) abandon(bundle string) {
	s.sweeping.Lock()
	defer s.sweeping.Unlock()

	kept, _ := s.markCommitted()
	if _, isKept := kept[bundle]; !isKept {
		s.dropList(bundle)
		_ = s.sweepOrphans() // After a failure, the next sweep tries again.
	}
}
