package upload_test

import (
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/rollout/upload"
	"pace-node/internal/store"
	"pace-node/test/bundletest"
)

// leader stands in for a fleet. It is honest, unless a test changes its answers.
type leader struct {
	api.RolloutHandlers // The upload requests only Push.

	pieces signed.Pieces
	// The tests change these.
	answerPieces func(api.WantedPieces) api.WantedPieces
	beforePiece  func() error

	mu       sync.Mutex
	received map[signed.Piece]int
}

func (l *leader) missing() (missing signed.Pieces) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, piece := range l.pieces {
		if l.received[piece] == 0 {
			missing = append(missing, piece)
		}
	}
	return missing
}

func (l *leader) Push(_ context.Context, _ api.Sender, request api.PushRequest) (api.WantedPieces, error) {
	if !request.More {
		missing := l.missing()
		honest := api.WantedPieces{Pieces: missing.Encode(), Left: missing.Size(), Complete: len(missing) == 0}
		return l.answerPieces(honest), nil
	}

	if err := l.beforePiece(); err != nil {
		return api.WantedPieces{}, err
	}
	data, err := store.Decode(request.Piece, signed.MaxPiece)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.received[signed.PieceOf(data)]++
	return api.WantedPieces{}, err
}

func (l *leader) send(ctx context.Context, request api.Request) ([]byte, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	time.Sleep(10 * time.Millisecond)
	anyRoute := func(context.Context, api.Route) error { return nil }
	established := func(context.Context) error { return nil }
	handlers := api.Handlers{RolloutHandlers: l, CheckRoute: anyRoute, CheckFounding: established}
	return handlers.Serve(ctx, api.Sender{}, request.Method, request.Payload)
}

// uploadTo pushes a large file to a leader that prepare has changed. It fails the test if that takes a day.
func uploadTo(t *testing.T, prepare func(*leader, *upload.Push)) (l *leader, err error) {
	files := map[string]string{"apply": "#!/bin/sh\n", "video": bundletest.Random(1, 3_000_000)}
	push := bundletest.NewKey(t).Push(t, "fleet", 1, nil, files)
	large := store.Cut(push.File).Large

	l = &leader{
		pieces: large[0].Pieces, received: map[signed.Piece]int{},
		answerPieces: func(honest api.WantedPieces) api.WantedPieces { return honest },
		beforePiece:  func() error { return nil },
	}
	prepare(l, &push)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		if err = push.Send(ctx, l.send); ctx.Err() != nil {
			t.Error("the upload has not ended")
		}
	})
	return l, err
}

func TestUploadOutlastsAnyNumberOfFailuresWithProgress(t *testing.T) {
	failures := []error{
		&api.NoAnswerError{Where: "alder", Err: io.EOF}, store.ErrInterrupted,
		wire.NewError(wire.CodeNotLeader, "", ""),
	}
	l, err := uploadTo(t, func(l *leader, _ *upload.Push) {
		calls := 0
		l.beforePiece = func() error {
			time.Sleep(5 * time.Minute)
			l.mu.Lock()
			defer l.mu.Unlock()
			if calls++; calls%4 > 0 {
				return failures[calls%4-1]
			}
			return nil
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, piece := range l.pieces {
		if l.received[piece] != 1 {
			t.Errorf("a piece has arrived %d times", l.received[piece])
		}
	}
}

func TestUploadWaitsWhileTheVotersCopy(t *testing.T) {
	_, err := uploadTo(t, func(l *leader, _ *upload.Push) {
		uncopied := l.pieces.Size()
		l.answerPieces = func(honest api.WantedPieces) api.WantedPieces {
			if honest.Complete && uncopied > 0 {
				time.Sleep(2 * time.Minute)
				uncopied -= signed.MinPiece
				return api.WantedPieces{Uncopied: uncopied}
			}
			return honest
		}
	})
	if err != nil {
		t.Error(err)
	}
}

func TestFaultyOrHackedLeaderEndsTheUpload(t *testing.T) {
	always := func(l *leader, answer api.WantedPieces) {
		l.answerPieces = func(api.WantedPieces) api.WantedPieces { return answer }
	}
	for name, hack := range map[string]func(*leader){
		"never takes a piece":   func(l *leader) { l.beforePiece = func() error { return store.ErrInterrupted } },
		"wants the same pieces": func(l *leader) { always(l, api.WantedPieces{Pieces: l.pieces.Encode()}) },
		"never commits":         func(l *leader) { always(l, api.WantedPieces{Ready: true}) },
		"copies nothing":        func(l *leader) { always(l, api.WantedPieces{Uncopied: 1}) },
		"sends no list":         func(l *leader) { always(l, api.WantedPieces{Pieces: []byte("x")}) },
		"copies for ever": func(l *leader) {
			uncopied := int64(1 << 60)
			l.answerPieces = func(api.WantedPieces) api.WantedPieces {
				uncopied -= signed.MaxPiece
				return api.WantedPieces{Uncopied: uncopied}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			prepare := func(l *leader, push *upload.Push) {
				push.Recheck = func() error { return nil }
				hack(l)
			}
			if _, err := uploadTo(t, prepare); err == nil {
				t.Error("the upload has succeeded")
			}
		})
	}
}

func TestLeaderGetsOnlyPiecesOfTheBundle(t *testing.T) {
	secret := []byte("the workstation has this too")
	l, err := uploadTo(t, func(l *leader, push *upload.Push) {
		l.pieces = append(l.pieces, signed.PieceOf(secret))
		readFromFolder := push.ReadPiece
		push.ReadPiece = func(piece signed.Piece) ([]byte, error) {
			if piece == signed.PieceOf(secret) {
				return secret, nil
			}
			return readFromFolder(piece)
		}
	})
	// Control: the other pieces have arrived.
	if missing := l.missing(); err == nil || len(missing) != 1 || missing[0] != signed.PieceOf(secret) {
		t.Errorf("got %v, and the leader lacks %d pieces", err, len(missing))
	}
}
