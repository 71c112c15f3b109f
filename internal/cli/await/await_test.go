package await_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/await"
	"pace-node/internal/cli/local"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/planner"
)

// An operator upgrades pacectl last, so the push that upgrades the fleet gets its verdict from a later version.
func TestUnknownWordIsNoSuccess(t *testing.T) {
	for verdict, succeeds := range map[string]bool{
		`{"progress":"done","counts":{"applied":1},"later":true}`: true,
		`{"progress":"done","counts":{"applied":1,"later":1}}`:    false,
		`{"progress":"later","counts":{"applied":1}}`:             false,
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			s := &session.Session{Ctx: t.Context()}
			s.UI = ui.NewConsole(s.Ctx, ui.Streams{Stdout: io.Discard, Stderr: io.Discard}, s.Hint)
			s.Direct.Machine = &local.Machine{}
			s.Direct.Node = func(context.Context, api.Request) ([]byte, error) {
				requests++
				return []byte(verdict), nil
			}

			err := await.Result(s, await.Change{Headline: func(*api.Verdict, string) []string { return nil }})
			if (err == nil) != succeeds || requests != 1 {
				t.Errorf("for %s, the wait ended with the error %v after %d requests", verdict, err, requests)
			}
		})
	}
}

// "pacectl label --sign" may make a change for each machine, and all of them may wait for the same person.
func TestManyStalledChangesShareOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &session.Session{Ctx: t.Context()}
		s.UI = ui.NewConsole(s.Ctx, ui.Streams{Stdout: io.Discard, Stderr: io.Discard}, s.Hint)
		s.UI.JSON = true
		s.Direct.Machine = &local.Machine{}
		requests := 0
		s.Direct.Node = func(context.Context, api.Request) ([]byte, error) {
			requests++
			time.Sleep(time.Second)
			return []byte(`{"progress":"waiting","counts":{"pending":1},"tag":"same"}`), nil
		}

		change := await.Change{More: make([]planner.Question, 100)}
		change.Headline = func(*api.Verdict, string) []string { return nil }
		if err := await.Result(s, change); err == nil || requests < 110 || requests > 130 {
			t.Errorf("the wait ended with the error %v after %d requests", err, requests)
		}
	})
}
