package executor_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/internal/store"
	"pace-node/test/bundletest"
)

func TestWindowsSharesOnlyUntouchedLargeFiles(t *testing.T) {
	const fleet = "7ca9a882"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, home, video := bundletest.NewKey(t), trust.Locate(t.TempDir()), bundletest.Random(1, signed.MaxPiece+1)
	must(home.Trust(t.Context(), key.Public))

	// Each apply verifies the video. Only the first one of an attempt then runs touch, so a revert does not.
	var touch func(path string) error
	exec := func(_ context.Context, script string, _ []string, _ io.Writer) error {
		path := filepath.Join(filepath.Dir(script), "video")
		if content, err := os.ReadFile(path); err != nil || string(content) != video {
			t.Errorf("%s is not the signed file: %v", path, err)
		}
		if once := touch; once != nil {
			touch = nil
			return once(path)
		}
		return nil
	}
	machine := client.New(home, executor.Options{ForTests: executor.ForTests{Exec: exec}})
	defer machine.Close()

	errFails := errors.New("apply fails")
	edit := func(path string) error { return os.WriteFile(path, make([]byte, len(video)), 0o600) }
	move := func(path string) error { return os.Rename(path, filepath.Join(t.TempDir(), "video")) }
	for i, step := range []struct {
		touch      func(path string) error
		wantCopied bool
		wantSerial int64 // of the machine's bundle afterwards
	}{
		{nil, true, 1},
		{edit, false, 0},
		{nil, true, 3},
		{func(path string) error { return errors.Join(move(path), errFails) }, false, 3},
		{func(path string) error { return errors.Join(edit(path), errFails) }, false, 0},
		{nil, true, 6},
	} {
		push := key.Push(t, fleet, int64(i+1), nil, map[string]string{"apply.cmd": "exit 0", "video": video})
		copied := false
		open := func(pieces signed.Pieces) io.Reader {
			copied = true
			return &store.Reader{Pieces: pieces, ReadPiece: push.ReadPiece}
		}
		request := executor.Request{Fleet: fleet}
		lacking, err := machine.Lacks(t.Context(), request, bytes.NewReader(push.File))
		must(err)
		must(machine.Stage(t.Context(), lacking, open))

		touch = step.touch
		must(machine.Start(t.Context(), request, bytes.NewReader(push.File)))
		online := func(context.Context, uint8) error { return nil }
		status, err := machine.Finish(t.Context(), online, func(executor.Status) {})
		must(err)
		if copied != step.wantCopied || status.Current != step.wantSerial {
			t.Fatalf("push %d: copied is %v, and the status is %+v", i+1, copied, status)
		}
	}
}
