package executor_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/store"
	"pace-node/test/bundletest"
)

// runningShop is a machine whose bundle has a program that runs from the lasting folder.
type runningShop struct {
	t        *testing.T
	key      bundletest.Key
	home     trust.Home
	machine  *client.Client
	serial   int64
	applyErr error // of the next apply only
}

func (s *runningShop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *runningShop) program() string { return filepath.Join(s.home.Dir, `work\bundle\bin\shop.exe`) }

// push brings program, or drops it if it is "". Afterwards, the lasting folder must have want.
func (s *runningShop) push(program string, phase messages.Phase, want string) {
	s.t.Helper()
	folder := map[string]string{"apply.cmd": "exit 0"}
	if program != "" {
		folder["bin/shop.exe"] = program
	}
	s.serial++
	push := s.key.Push(s.t, "7ca9a882", s.serial, nil, folder)
	ctx, request := s.t.Context(), executor.Request{Fleet: "7ca9a882"}
	lacking, err := s.machine.Lacks(ctx, request, bytes.NewReader(push.File))
	s.must(err)
	s.must(s.machine.Stage(ctx, lacking, func(pieces signed.Pieces) io.Reader {
		return &store.Reader{Pieces: pieces, ReadPiece: push.ReadPiece}
	}))
	s.must(s.machine.Start(ctx, request, bytes.NewReader(push.File)))

	status, err := s.machine.Finish(ctx, func(context.Context, uint8) error { return nil }, func(executor.Status) {})
	if err != nil || status.Phase != phase || status.RevertError != "" {
		s.t.Fatalf("push %d: got %+v, %v", s.serial, status, err)
	}
	if got, _ := os.ReadFile(s.program()); string(got) != want {
		s.t.Fatalf("after push %d, the program has %d bytes, want %d", s.serial, len(got), len(want))
	}
}

// start runs the program until its input ends.
func (s *runningShop) start() (stop func()) {
	cmd := exec.Command(s.program(), "-test.run=^TestWindowsSwapsARunningProgram$")
	cmd.Env = append(os.Environ(), "PACE_TEST_SHOP=1")
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	s.must(cmp.Or(inputErr, outputErr, cmd.Start()))
	s.t.Cleanup(func() { input.Close(); cmd.Wait() })
	_, err := output.Read(make([]byte, 1))
	s.must(err)
	if os.Remove(s.program()) == nil { // control
		s.t.Fatal("this system deletes a running program")
	}
	return func() { input.Close(); s.must(cmd.Wait()) }
}

func TestWindowsSwapsARunningProgram(t *testing.T) {
	if os.Getenv("PACE_TEST_SHOP") != "" {
		os.Stdout.WriteString("running\n")
		io.Copy(io.Discard, os.Stdin)
		return
	}

	s := &runningShop{t: t, key: bundletest.NewKey(t), home: trust.Locate(t.TempDir())}
	s.must(s.home.Trust(t.Context(), s.key.Public))
	apply := func(context.Context, string, []string, io.Writer) (err error) {
		err, s.applyErr = s.applyErr, nil
		return err
	}
	s.machine = client.New(s.home, executor.Options{ForTests: executor.ForTests{Exec: apply}})
	defer s.machine.Close()
	self, err := os.ReadFile(os.Args[0])
	s.must(err)
	version := func(number int) string { return string(self) + strings.Repeat("\x00", number) }

	s.push(version(1), messages.Applied, version(1))
	stopFirst := s.start()
	s.push(version(1), messages.Applied, version(1))
	s.push(version(2), messages.Applied, version(2))

	stopSecond := s.start()
	s.applyErr = errors.New("apply fails")
	s.push(version(3), messages.Failed, version(2))

	stopThird := s.start()
	s.push("", messages.Applied, "")

	stopFirst()
	stopSecond()
	stopThird()
	s.push("", messages.Applied, "")
	s.must(filepath.Walk(s.home.Dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && info.Size() >= int64(len(self)) {
			t.Errorf("%s stays", path)
		}
		return err
	}))
}
