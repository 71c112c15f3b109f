//go:build unix

package executor_test

import (
	"os"
	"path/filepath"
	"testing"

	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

// rollback returns a bundle that is signed as a rollback.
func (m *machine) rollback(serial int64, content files) []byte {
	header := signed.Header{Fleet: fleet, Serial: serial}
	header.Origin.Restores = 1
	file, err := signed.Sign(bundletest.Archive(m.t, content), header, m.key.Signer)
	check(m.t, err)
	return file
}

func TestRunningBundleDefersARollbackWithoutReady(t *testing.T) {
	m := newMachine(t, "")
	busy := filepath.Join(t.TempDir(), "busy")
	m.applies(m.key.Bundle(t, fleet, 1, files{
		"apply": m.script("new"), "ready": m.script("ready", "test ! -e "+busy+" || exit 75"),
	}))
	check(t, os.WriteFile(busy, nil, 0o600))
	m.ran("ready new")

	rollback := m.rollback(2, files{"apply": m.script("old")})
	check(t, m.start(rollback))
	m.ends(online, messages.Deferred, 1)
	m.reboot()
	if reason, err := m.Deferral(t.Context()); reason == "" || err != nil {
		t.Errorf("got %q, %v", reason, err)
	}
	m.ran("ready ready")

	check(t, os.Remove(busy))
	m.applies(rollback)
	m.ran("ready old")
}

func TestRunningBundleOnlyDefersARollbackWithoutReady(t *testing.T) {
	for name, test := range map[string]struct {
		exit, want string
		next       func(m *machine, content files) []byte
	}{
		"it fails": {"1", "ready next", func(m *machine, content files) []byte { return m.rollback(2, content) }},
		"a push": {"75", "next", func(m *machine, content files) []byte {
			return m.key.Bundle(m.t, fleet, 2, content)
		}},
		"own ready": {"75", "own next", func(m *machine, content files) []byte {
			content["ready"] = m.script("own")
			return m.rollback(2, content)
		}},
		"--now": {"75", "next", func(m *machine, content files) []byte {
			m.request.Now = true
			return m.rollback(2, content)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, "")
			m.request.Now = true
			running := files{"apply": "#!/bin/sh", "ready": m.script("ready", "exit "+test.exit)}
			m.applies(m.key.Bundle(t, fleet, 1, running))
			m.request.Now = false

			m.applies(test.next(m, files{"apply": m.script("next")}))
			m.ran(test.want)
		})
	}
}
