package upload

import (
	"context"
	"errors"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/store"
)

// maxSends is how often the same piece may be sent. An honest receiver asks again only for what it has lost, or for
// what only an earlier leader had. Without a limit, a hacked one could keep an upload going for ever.
const maxSends = 5

var (
	errEndless = api.Refuse("the receiver asks for the same data again and again, so the upload was ended",
		"Its disk may be faulty. To look for the cause, run: pacectl doctor")
	errForeignPiece = api.Refuse("the receiver asked for data that is not in the bundle, so the upload was ended",
		"Check that pacectl and the node have the same version. If they do, the leader may be hacked.")
	errTimeIsUp = errors.New("the time for this batch is up")
)

// Receiver delivers one request of an upload. It must be safe for concurrent use.
type Receiver func(context.Context, api.PushRequest) (api.WantedPieces, error)

// Sender sends the pieces that one receiver wants.
type Sender struct {
	bundle fleet.Bundle
	to     Receiver
	read   func(signed.Piece) (encoded []byte, err error)
	window *store.Window

	mu    sync.Mutex
	sends map[signed.Piece]uint8 // how often the receiver has accepted each piece
	sent  int                    // the sum of those
}

// NewSender returns a Sender. read returns a piece as store.Encode writes it, and fails if the bundle lacks it.
func NewSender(b fleet.Bundle, to Receiver, read func(signed.Piece) ([]byte, error)) *Sender {
	return &Sender{bundle: b, to: to, read: read, window: store.UploadWindow(), sends: map[signed.Piece]uint8{}}
}

// Sent returns how many pieces the receiver has accepted.
func (s *Sender) Sent() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent
}

// Ask sends a request without More, and returns what the receiver wants.
func (s *Sender) Ask(ctx context.Context, request api.PushRequest) (api.WantedPieces, error) {
	request.Bundle = s.bundle
	asked := time.Now()
	wanted, err := s.to(ctx, request)

	// Let the window learn the link's own delay from this small request. On a slow link, each piece takes many
	// seconds. With only pieces to measure, the window would mistake that time for the link's delay, and grow.
	if err == nil {
		s.window.Observe(0, time.Since(asked))
	}
	return wanted, err
}

// SendBatch sends some or all of the wanted pieces, several at once. After each one, it calls goOn with its size.
// Once goOn has returned false, no further piece begins. goOn must be safe for concurrent use.
func (s *Sender) SendBatch(ctx context.Context, wanted api.WantedPieces, goOn func(size int64) bool) error {
	pieces, err := signed.DecodePieces(wanted.Pieces)
	if err != nil || len(pieces) == 0 {
		return errForeignPiece
	}

	// The receiver sizes a batch for a few seconds. If other traffic has slowed it down, end it early. The window
	// learns of that traffic only from the next Ask.
	const longestBatch = 10 * time.Second
	began := time.Now()

	err = s.window.Pipeline(ctx, pieces, func(ctx context.Context, piece signed.Piece) error {
		if err := s.sendPiece(ctx, piece); err != nil {
			return err
		}
		if !goOn(int64(piece.Size)) || time.Since(began) > longestBatch {
			return errTimeIsUp
		}
		return nil
	})
	if errors.Is(err, errTimeIsUp) {
		return nil
	}
	return err
}

func (s *Sender) sendPiece(ctx context.Context, piece signed.Piece) error {
	s.mu.Lock()
	sends := s.sends[piece]
	s.mu.Unlock()
	if sends >= maxSends {
		return errEndless
	}
	encoded, err := s.read(piece)
	if err != nil {
		return err
	}

	began := time.Now()
	if _, err := s.to(ctx, api.PushRequest{Bundle: s.bundle, Piece: encoded, More: true}); err != nil {
		return err
	}
	s.window.Observe(int64(piece.Size), time.Since(began))

	s.mu.Lock()
	defer s.mu.Unlock()
	s.sends[piece]++
	s.sent++
	return nil
}
