package conditions

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/util/suggest"
)

func TestFlappingIsRateLimitedAndTheFinalStateIsLogged(t *testing.T) {
	const minutes = 10
	id := ClockSkewed
	for _, final := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			b := NewBoard(slog.New(slog.NewTextHandler(&log, nil)))
			for i := range minutes * 60 {
				if b.Set(i%3 > 0, id, fmt.Sprint(i)); b.Raised(id) != (i%3 > 0) {
					t.Fatal("the rate limit delays the state")
				}
				time.Sleep(time.Second)
			}
			b.Set(final, id, "last")
			time.Sleep(time.Hour)
			synctest.Wait()
			lines := slices.Collect(strings.Lines(log.String()))
			if n := len(lines); n < minutes || n > 2*minutes+4 || strings.Contains(lines[n-1], "cleared") == final {
				t.Errorf("raised is %v, and the log is:\n%s", final, &log)
			}
		})
	}
}

func TestLoggedRemedyWorksFromAnOrdinaryAccount(t *testing.T) {
	for _, c := range []struct{ runOn, remedy, want string }{
		{"", "pacectl approve", "sudo pacectl approve"},
		{"", "sudo pacectl doctor", "sudo pacectl doctor"},
		{"", "df -h /var", "df -h /var"},
		{"your workstation", "pacectl status", "pacectl status"},
	} {
		var log strings.Builder
		b := NewBoard(slog.New(slog.NewTextHandler(&log, nil)))
		b.RaiseOn(JoinFailing, "detail", c.runOn, c.remedy)
		if !strings.Contains(log.String(), ": "+suggest.Advice(c.want)) {
			t.Errorf("want %q in %s", c.want, &log)
		}
	}
}

func TestBoardListsTheWorstFirst(t *testing.T) {
	b := NewBoard(nil)
	for _, id := range []*Condition{SingleVoterFleet, OwnKeyRevoked, ForeignFleetVisible} {
		b.Raise(id, "")
	}
	if got := b.List(); len(got) != 3 || got[0].Severity != "alert" || got[2].Severity != "notice" {
		t.Errorf("%+v", got)
	}
}
