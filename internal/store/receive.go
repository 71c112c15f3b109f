package store

// This file receives a bundle from a sender that cannot be asked for pieces, such as a workstation.
// The store names a batch of pieces, and accepts no others.

import (
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

const (
	// batchTime is about how long a batch takes. The other voters copy each batch when the next one begins.
	// So if the leader fails, little more than that much of the upload is lost.
	batchTime = 5 * time.Second
	minBatch  = 1 << 20 // bytes; also the size of the first batch
	// maxBatch is in pieces, and lets the list fit into the answer to an order. It must not make batches short on a
	// fast link, because before each batch the store looks for all pieces. For 16 GiB, that takes about a second.
	maxBatch = 2048
)

// ErrInterrupted means that the store does not expect a piece. The sender must ask again what it wants.
var ErrInterrupted = api.Busy("the transfer of the bundle was interrupted", "Push again.")

// Want returns the next batch of a bundle's absent pieces. Call Expect first.
func (s *Store) Want(b fleet.Bundle, lack Lack) (batch signed.Pieces) {
	s.edit(b, func(h *holding) {
		took := max(time.Since(h.askedAt), time.Millisecond)
		room := max(int64(float64(h.asked.Size())*batchTime.Seconds()/took.Seconds()), minBatch)
		for _, piece := range lack.Absent {
			if room <= 0 || len(batch) == maxBatch {
				break
			}
			batch = append(batch, piece)
			room -= int64(piece.Size)
		}
		h.asked = batch
		h.askedAt = time.Now()
	})
	return batch
}

// Receive stores the root of a running upload, or a piece of its latest batch. encoded is the result of Encode.
func (s *Store) Receive(b fleet.Bundle, encoded []byte) error {
	data, err := Decode(encoded, signed.MaxPiece)
	if err != nil {
		return api.Refuse(err.Error(), "Push again.")
	}
	piece := signed.PieceOf(data)

	root, _ := Root(b) // After an error, no piece equals root.
	h, _ := s.holdingOf(b)
	if !h.isUploading() || (piece != root && !slices.Contains(h.asked, piece)) {
		return ErrInterrupted
	}
	s.edit(b, func(h *holding) { h.used = time.Now() })
	return s.Put(b, piece, data)
}
