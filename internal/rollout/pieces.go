package rollout

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/store"
)

// NextPieces says which pieces of a bundle's large files the leader lacks.
func (s *Service) NextPieces(context.Context, api.Sender, api.UploadRef) (api.WantedPieces, error) {
	return api.WantedPieces{}, store.ErrInterrupted
}

// PutPiece stores one piece that NextPieces has asked for.
func (s *Service) PutPiece(context.Context, api.Sender, api.PieceRequest) (api.None, error) {
	return api.None{}, store.ErrInterrupted
}
