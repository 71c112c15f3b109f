package store

// This file decides whether a bundle's large files fit on the disk, and which other ones are deleted to make room.
// A bundle's file needs no such check: it is small, and may be the hotfix that frees the disk.
//
// Large files are in use if a machine needs their bundle, or if their upload is running. All others are spare: those
// of idle uploads, and those that only a rollback would need. Say a voter keeps three versions of a video, in #41, #42
// and #43, and all machines have #43. If #44 does not fit, the voter deletes the video of #41, and then that of #42.
// If #44 would not fit even then, the voter deletes nothing.
// The spare files of limited keys go before all others. So a stolen key cannot crowd out an operator's rollback by
// pushing again and again.

import (
	"errors"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

var errNoSpareRoom = errors.New("there is no room for a push that no machine needs")

// MakeRoom returns what the store lacks of a bundle. It makes sure that the missing large files fit on the disk,
// together with extra bytes that the caller needs there. It deletes spare files if that is necessary, and is enough.
//
// Otherwise the error is a *durable.NoRoomError, and the store gives up the large files that have arrived.
// The error is a refusal if the bundle exceeds the share of the limited keys.
// The Lack is valid with both errors, because a caller can still use the pieces that need no room.
func (s *Store) MakeRoom(b fleet.Bundle, extra int64) (Lack, error) {
	lack, err := s.Lacks(b)
	if err != nil {
		return lack, err
	}
	b = withoutSerial(b)
	atLargeFiles := lack.HasFile && b.LargeSize > 0
	all := s.syncHeld()
	self, _ := s.holdingOf(b)
	isInUse := func(h holding) bool { return h.Bundle == b || h.Required || h.isUploading() }

	if self.Owner != "" && !self.committed {
		if err := s.checkShare(all, isInUse, atLargeFiles); err != nil {
			s.giveUp(b, s.dropLocked)
			return lack, err
		}
	}
	if !atLargeFiles {
		return lack, nil
	}
	needed := costOfAll(lack.Absent) + extra

	isSparePush := self.rank > 0 && !self.Required && !self.isUploading()
	if isSparePush && needed > 0 {
		return lack, s.checkRoomForSparePush(self, all, isInUse, needed)
	}

	s.edit(b, func(h *holding) { h.evicted = false })
	if s.checkRoom(needed) == nil {
		return lack, nil
	}
	s.deleteSpare(all, isInUse, needed)
	if err := s.checkRoom(needed); err != nil {
		s.giveUp(b, s.evictLocked)
		return lack, err
	}
	return lack, nil
}

// checkRoomForSparePush fails unless needed bytes fit into the room that no bundle in use needs.
// Room may look free, although the executor is about to fill it with its copy of a large file. So once a spare push
// was deleted to make room, it stays away.
func (s *Store) checkRoomForSparePush(spare holding, all []holding, isInUse func(holding) bool, needed int64) error {
	for _, h := range all {
		if h.Bundle != spare.Bundle && isInUse(h) {
			needed += s.Left(h.Bundle)
		}
	}
	if spare.evicted || s.checkRoom(needed) != nil {
		return errNoSpareRoom
	}
	return nil
}

// deleteSpare deletes spare files until size bytes fit. It deletes none if all of them together are too few.
// After an error it just stops, and its caller finds that there is no room.
func (s *Store) deleteSpare(all []holding, isInUse func(holding) bool, size int64) {
	pinned, err := s.piecesOf(all, isInUse)
	if err != nil {
		return
	}
	var spareCost int64
	err = s.eachStored(func(piece signed.Piece) {
		if !pinned.has(piece) {
			spareCost += costOf(piece)
		}
	})
	stored, atBest := s.measure(), s.space()
	atBest.Free += uint64(spareCost)
	if err != nil || atBest.CheckRoom(s.cfg.Dir, size+stored.cost-stored.bytes) != nil {
		return
	}

	var ofLimitedKeys, ofOperators []holding
	for _, h := range all {
		switch {
		case isInUse(h) || h.Bundle.LargeSize == 0:
		case h.Owner != "":
			ofLimitedKeys = append(ofLimitedKeys, h)
		default:
			ofOperators = append(ofOperators, h)
		}
	}

	// Sweep before each eviction, because there may be pieces that no bundle has.
	for _, h := range slices.Concat(ofLimitedKeys, ofOperators) {
		if s.sweep() != nil || s.checkRoom(size) == nil {
			return
		}
		s.edit(h.Bundle, s.evictLocked)
	}
	_ = s.sweep()
}

// checkShare fails if all limited keys together would use more than half of the room for pieces.
// So a stolen pipeline key cannot leave an operator without room. Spare files do not count, and nor do the pieces that
// an operator's bundle needs too. The disk's reserve is no room for large files.
func (s *Store) checkShare(all []holding, isInUse func(holding) bool, forLargeFiles bool) error {
	space := s.space()
	if space.Size == 0 { // unknown
		return nil
	}
	room := int64(space.Free) + s.measure().bytes
	if forLargeFiles {
		room -= space.Reserve()
	}

	// A damaged list of another bundle must not block this one, so ignore the errors.
	ofOperators := slices.DeleteFunc(slices.Clone(all), func(h holding) bool { return h.Owner != "" })
	everybody, _ := s.piecesOf(all, isInUse)
	operators, _ := s.piecesOf(ofOperators, isInUse)

	needed, share := everybody.cost()-operators.cost(), max(room, 0)/2
	if needed <= share {
		return nil
	}
	const megabyte = 1e6
	return api.Refuse(fmt.Sprintf("limited keys may use half of a voter's room for bundles, which is %.0f MB, "+
		"but their pushes would need %.0f MB", float64(share)/megabyte, float64(needed)/megabyte),
		"Free some space on the voters, or push with a key that has no limit.")
}
