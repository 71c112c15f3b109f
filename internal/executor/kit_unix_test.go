//go:build unix

package executor_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

const fleet = "7ca9a882"

type files = map[string]string

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// machine is a Client that trusts one key.
type machine struct {
	*client.Client
	t       *testing.T
	home    trust.Home
	key     bundletest.Key
	options executor.Options // used from the next reboot
	request executor.Request
	archive []byte // the folder that is sent with each command
	trace   string // a file that scripts append to
	stop    func()
}

func newMachine(t *testing.T, socket string) *machine {
	m := &machine{t: t, home: trust.Locate(t.TempDir()), key: bundletest.NewKey(t), stop: func() {}}
	m.home.Socket, m.request.Fleet, m.trace = socket, fleet, filepath.Join(t.TempDir(), "trace")
	check(t, m.home.Trust(t.Context(), m.key.Public))
	m.reboot()
	t.Cleanup(func() { m.stop() })
	return m
}

// alsoTrustsIn lets the machine's key count in one more fleet, as that fleet's invite does.
func (m *machine) alsoTrustsIn(fleet string) {
	m.t.Helper()
	_, err := m.home.TrustOnce(m.t.Context(), fleet, m.key.Public)
	check(m.t, err)
}

// socketPath avoids t.TempDir, whose paths can be too long for a socket.
func socketPath(t *testing.T) string {
	dir, err := os.MkdirTemp("", "bundle")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "sock")
}

// bothWays runs a test with bundles in the node's process, and behind the root unit's socket.
func bothWays(t *testing.T, test func(*testing.T, *machine)) {
	t.Run("in process", func(t *testing.T) { test(t, newMachine(t, "")) })
	t.Run("socket", func(t *testing.T) { test(t, newMachine(t, socketPath(t))) })
}

func (m *machine) reboot() {
	m.stop()
	ctx, cancel := context.WithCancel(m.t.Context())
	var root sync.WaitGroup
	if m.home.Socket != "" {
		listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: m.home.Socket})
		check(m.t, err)
		options := m.options
		root.Go(func() {
			if err := executor.Serve(ctx, listener, m.home, options, time.Hour); err != nil {
				m.t.Error(err)
			}
		})
	}
	m.Client = client.New(m.home, m.options)
	m.Resume()
	m.stop = func() {
		m.Close()
		cancel()
		root.Wait()
	}
}

// script returns a shell script that traces word and then runs lines.
func (m *machine) script(word string, lines ...string) string {
	return "#!/bin/sh -e\necho " + word + " >>'" + m.trace + "'\n" + strings.Join(lines, "\n") + "\n"
}

// bundle returns a trusted bundle whose scripts trace name and undo-name.
func (m *machine) bundle(serial int64, name string, lines ...string) []byte {
	return m.key.Bundle(m.t, fleet, serial, files{"apply": m.script(name, lines...), "undo": m.script("undo-" + name)})
}

// ran checks which scripts ran since the last call.
func (m *machine) ran(want string) {
	m.t.Helper()
	data, _ := os.ReadFile(m.trace)
	os.Remove(m.trace)
	if got := strings.Join(strings.Fields(string(data)), " "); got != want {
		m.t.Fatalf("ran %q, want %q", got, want)
	}
}

func (m *machine) start(file []byte) error {
	return m.Start(m.t.Context(), m.request, bytes.NewReader(file))
}

func online(context.Context, uint8) error  { return nil }
func offline(context.Context, uint8) error { return errors.New("network is unreachable") }

func (m *machine) ends(network client.NetworkTest, phase messages.Phase, current int64) executor.Status {
	m.t.Helper()
	status, err := m.Finish(m.t.Context(), network, func(executor.Status) {})
	if err != nil || status.Phase != phase || status.Current != current {
		m.t.Fatalf("got %+v, %v; want %q on bundle %d", status, err, phase, current)
	}
	return status
}

func (m *machine) applies(file []byte) executor.Status {
	m.t.Helper()
	h, err := signed.ReadHeader(bytes.NewReader(file))
	check(m.t, errors.Join(err, m.start(file)))
	return m.ends(online, messages.Applied, h.Serial)
}

func (m *machine) refuses(what string, file []byte, want error) {
	m.t.Helper()
	if err := m.start(file); !errors.Is(err, want) {
		m.t.Fatalf("%s: got %v, want %v", what, err, want)
	}
}
