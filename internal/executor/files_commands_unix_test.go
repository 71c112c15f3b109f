//go:build unix

package executor_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/format/messages"
)

func TestManyCommandsRunOnceAcrossRestarts(t *testing.T) {
	s := newServer(t)
	pause, restart := s.pausePoint()
	broken := filepath.Join(t.TempDir(), "broken")
	entries := func(source string) (all []string) {
		for _, name := range strings.Fields("a b c pause d e") {
			then := s.then(name)
			if name == "pause" {
				then = ", then: 'echo pause >>" + s.trace + "; " + pause + "'"
			} else if name == "e" {
				then = ", then: 'echo e >>" + s.trace + "; ! rm " + broken + "'"
			}
			all = append(all, "to: /etc/"+name+", from: "+source+then)
		}
		return all
	}

	check(t, s.start(s.list(s.key, nil, entries("one")...)))
	restart()
	s.ends(online, messages.Applied, 1)
	s.ran("a b c pause d e")

	// What has run in the failed attempt must run again in the revert.
	check(t, os.WriteFile(broken, nil, 0o600))
	check(t, s.start(s.list(s.key, nil, entries("two")...)))
	restart()
	restart()
	if status := s.ends(online, messages.Failed, 1); status.RevertError != "" {
		t.Errorf("the revert has failed: %s", status.RevertError)
	}
	s.ran("a b c pause d e a b c pause d e")
	s.hasDrift("")
}

func TestCommandMasksASecretThatHasArrivedSinceTheLastOne(t *testing.T) {
	s := newServer(t)
	folder := s.home.Dir + "/other/provisioned/secrets"
	status := s.places(
		fmt.Sprintf("to: /etc/a, from: one, then: 'mkdir -p %s; echo late-arrival >%[1]s/new'", folder),
		fmt.Sprintf("to: /etc/b, from: one, then: 'cat %s/new; echo swordfish; echo is-no-secret'", folder),
	)
	if !strings.HasSuffix(status.Output, "[secret]\n[secret]\nis-no-secret\n") {
		t.Errorf("got %q", status.Output)
	}
}
