//go:build unix

package executor_test

import (
	"strings"
	"testing"

	"pace-node/internal/format/messages"
	"pace-node/test/textforms"
)

func TestScriptsMayPrintUTF16(t *testing.T) {
	m := newMachine(t, "")
	m.request.Secrets.Signed = []string{signSecret(t, m.key, fleet, "password", 1, "correct-horse")}
	m.applies(m.key.Bundle(t, fleet, 1, files{
		"apply": m.script("apply"), "facts": m.script("facts", "cat out", "printf 'h\\0o\\0r\\0s\\0e\\0'"),
		"out": textforms.UTF16("site=Malmö\r\nleak=correct-"),
	}))
	facts, err := m.Facts(t.Context())
	if err != nil || !strings.HasPrefix(facts.Output, "site=Malmö") || strings.Contains(facts.Output, "horse") {
		t.Errorf("got %+v, %v", facts, err)
	}

	check(t, m.start(m.key.Bundle(t, fleet, 2, files{
		"apply": m.script("never"), "ready": m.script("ready", "cat out", "exit 75"),
		"out": textforms.UTF16("Büro is open, correct-horse\r\n"),
	})))
	reason := m.ends(online, messages.Deferred, 1).Error
	if !strings.HasPrefix(reason, "Büro is open") || strings.Contains(reason, "horse") {
		t.Errorf("got the reason %q", reason)
	}
}
