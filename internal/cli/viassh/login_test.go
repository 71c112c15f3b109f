package viassh

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	closed  = "Connection closed by 192.0.2.7 port 22\r\n"
	dropped = "kex_exchange_identification: Connection closed by remote host\r\n" + closed // by a busy sshd
)

// These are the messages of OpenSSH 9.2 and 10.5.
func TestOnlyADropBeforeTheGreetingIsRetriedOften(t *testing.T) {
	const tag = "kex.c:kex_exchange_identification():1325 (bin=ssh, pid=7): "
	const sent = "debug1: " + tag + "Local version string SSH-2.0-OpenSSH_10.5\r\n"
	const greeted = sent + "debug1: " + tag + "Remote protocol version 2.0, remote software version x\r\n"

	for _, c := range []struct {
		name, printed string
		logins        int
	}{
		{"denied by PAM", closed, 2},
		{"denied by PAM, with a trace", greeted + closed, 2},
		{"denied by a jump host", closed + dropped, 2},
		{"busy", dropped, maxBusyTries},
		{"busy, with a trace", sent + tag + "Connection closed by remote host\r\n" + closed, maxBusyTries},
		{"reset, with a trace", sent + tag + "read: Connection reset by peer\r\n", maxBusyTries},
		{"reset before ssh has written", "banner exchange: Connection to x port 22: Broken pipe\r\n", maxBusyTries},
		{"silent", sent + tag + "Connection timed out during banner exchange\r\n", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			logins := 0
			var shown strings.Builder
			RetryWhileBusy(t.Context(), &shown, func(stderr io.Writer) error {
				logins++
				for line := range strings.Lines(c.printed) {
					io.WriteString(stderr, line)
				}
				return errors.New("failed")
			})
			if logins != c.logins || shown.Len() == 0 || strings.Contains(shown.String(), "kex.c") {
				t.Errorf("%s: got %d logins, and %q", c.name, logins, shown.String())
			}
		})
	}
}

// A host's own question could read "\rPassword for sudo on alder: ".
func TestAHostAsksItsOwnQuestionsOnlyIfTheUserHasChosenThat(t *testing.T) {
	for preferred, wantOff := range map[string]bool{"": true, "publickey": true, "keyboard-interactive": false} {
		options := overrides(map[string]string{
			"kbdinteractiveauthentication": "yes", "preferredauthentications": preferred,
		})
		if slices.Contains(options, "-okbdinteractiveauthentication=no") != wantOff {
			t.Errorf("with %q, got %q", preferred, options)
		}
	}
}

func TestAHostThatPosesAsBusyCannotRepeatItsStall(t *testing.T) {
	for stall, want := range map[time.Duration]int{0: maxBusyTries, 3 * time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			logins := 0
			RetryWhileBusy(t.Context(), nil, func(stderr io.Writer) error {
				logins++
				io.WriteString(stderr, dropped)
				time.Sleep(stall)
				return errors.New("failed")
			})
			if logins != want {
				t.Errorf("with a stall of %v, got %d logins", stall, logins)
			}
		})
	}
}

func TestAHostThatPosesAsBusyCannotFillTheMemory(t *testing.T) {
	messages := &loginMessages{}
	flood := strings.Repeat(dropped, 1000)
	io.WriteString(messages, flood)
	if len(messages.held) >= len(flood) {
		t.Errorf("%d bytes are held", len(messages.held))
	}
}

func TestACommandThatHasRunIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for status, want := range map[int]int{1: 1, sshFailed: maxBusyTries} {
			runs := 0
			link := Link{Host: "alder"}
			err := link.tryPacectl(t.Context(), nil, link.Stderr, func(_ string, stderr io.Writer) (int, error) {
				runs++
				io.WriteString(stderr, dropped)
				return status, errors.New("failed")
			})
			if err == nil || runs != want {
				t.Errorf("with the status %d, got %d runs and %v", status, runs, err)
			}
		}
	})
}
