package store

// This file counts how much of the disk the pieces take, and how much is left.

import (
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// minCost is the least room that a piece counts as. Otherwise tiny pieces could use up the disk's inodes.
const minCost = 64 << 10

func costOf(piece signed.Piece) int64 { return max(int64(piece.Size), minCost) }

func costOfAll(pieces signed.Pieces) (total int64) {
	for _, piece := range pieces {
		total += costOf(piece)
	}
	return total
}

// pieceSet has the cost of each of its pieces.
type pieceSet map[pieceKey]uint32

func (set pieceSet) add(piece signed.Piece)      { set[keyOf(piece)] = uint32(costOf(piece)) }
func (set pieceSet) has(piece signed.Piece) bool { return set[keyOf(piece)] != 0 }

func (set pieceSet) cost() (total int64) {
	for _, cost := range set {
		total += int64(cost)
	}
	return total
}

// usage is what the stored pieces take.
type usage struct{ bytes, cost int64 }

func (u *usage) add(piece signed.Piece) {
	u.bytes += int64(piece.Size)
	u.cost += costOf(piece)
}

func (s *Store) countStored(piece signed.Piece) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.usage != nil {
		s.usage.add(piece)
	}
}

// measure returns what the stored pieces take. It looks at the disk only once after each sweep.
func (s *Store) measure() (measured usage) {
	s.mu.Lock()
	if s.usage != nil {
		defer s.mu.Unlock()
		return *s.usage
	}
	s.mu.Unlock()

	if err := s.eachStored(measured.add); err == nil { // After an error, a write finds out whether there is room.
		s.mu.Lock()
		defer s.mu.Unlock()
		s.usage = new(measured)
	}
	return measured
}

// space returns the disk space, or the zero value if it is unknown. A write then finds out whether there is room.
func (s *Store) space() durable.DiskSpace {
	if s.cfg.Space == nil {
		return durable.DiskSpace{}
	}
	space, err := s.cfg.Space()
	if err != nil {
		return durable.DiskSpace{}
	}
	return space
}

// checkRoom returns a *durable.NoRoomError unless size more bytes fit. The stored pieces count with their cost.
func (s *Store) checkRoom(size int64) error {
	if size <= 0 {
		return nil
	}
	stored := s.measure()
	return s.space().CheckRoom(s.cfg.Dir, size+stored.cost-stored.bytes)
}
