package host

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestPlainName(t *testing.T) {
	for host, want := range map[string]string{
		"node1": "node1", "node1.example.org": "node1.example.org", "a\x1b[2Jb": "a[2Jb", " x ": "x", "\xffy": "y",
		strings.Repeat("a", 60) + ".example.org": strings.Repeat("a", 60),
		strings.Repeat("é", 40):                  strings.Repeat("é", 32),
	} {
		if got := plainName(host); got != want {
			t.Errorf("%q: %q, want %q", host, got, want)
		}
	}
}

func TestAMacKeepsTheNameThatWasSet(t *testing.T) {
	var mac macName
	now := time.Now()
	want := func(settings map[string]string, want string) {
		t.Helper()
		scutil := func(_ context.Context, _ string, args ...string) (string, error) {
			if name, isSet := settings[args[1]]; isSet {
				return name, nil
			}
			return "not set", errors.New("exit status 1")
		}
		now = now.Add(time.Hour)
		if got := mac.get(scutil, now); got != want {
			t.Errorf("with %v, got %q", settings, got)
		}
	}

	want(nil, "")
	want(map[string]string{"LocalHostName": "mac1"}, "mac1")
	want(nil, "mac1")
	want(map[string]string{"LocalHostName": "mac1", "HostName": "build1"}, "build1")
}
