//go:build unix && nightly

package scale

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/node/web"
	"pace-node/internal/planner"
)

func TestCommandsInTheLargestFleet(t *testing.T) {
	const small = 100 << 10 // bytes, where all machines together have 60 MB
	v := startVoter(t, fleet.MaxMembers-1, "auto")
	v.fill()
	// The health checks notice the full fleet in the background. If they never do, the table below fails.
	for end := time.Now().Add(time.Minute); v.pacectl("status", "--check").status == 0 && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}

	for _, c := range []struct {
		command string
		status  int
		want    string
		lines   int // at least; a longer list may take any number of bytes
	}{
		{command: "status", want: "10240 machines, 1 online"},
		{command: "status --json", want: `"machines":10240`},
		{command: "status --check", status: 1, want: "10240"},
		{command: "status --check learner voter", status: 2, want: "pc-4 and 10234 more"},
		{command: "show PC-7", want: "a100"},
		{command: "show " + learnerID(10_000), want: "pc-10000 is offline"},
		{command: "machines facts.gpu=a100 --columns=gpu", want: "a100"},
		{command: "machines", want: "pc-10238", lines: fleet.MaxMembers},
		{command: "machines offline --columns=k31", want: "pc-10238", lines: v.learners},
	} {
		got := v.pacectl(strings.Fields(c.command)...)
		lines := strings.Count(got.output, "\n")
		if got.status != c.status || !strings.Contains(got.output, c.want) || lines < c.lines || lines > c.lines+100 {
			t.Errorf("%s: exit status %d, and %d lines:\n%.2000s", c.command, got.status, lines, got.output)
		}
		if c.lines == 0 && got.bytes > small {
			t.Errorf("%s took %d bytes", c.command, got.bytes)
		}
	}

	query := api.MachineQuery{Facts: []string{api.AllFacts}}
	if part, _ := v.API().AsAdmin(t.Context(), api.ListFullMachines.With(query)); len(part) > wire.MaxStatusAnswer/2 {
		t.Errorf("a part with all facts has %d bytes, which leaves no room for errors", len(part))
	}
	copied, err := api.ReadFacts(t.Context(), v.API().AsAdmin, api.FactsQuery{})
	if err != nil || len(copied.Machines) != fleet.MaxMembers {
		t.Errorf("another voter gets the facts of %d machines: %v", len(copied.Machines), err)
	}

	page := web.New(web.Config{Node: v.API().AsAdmin, Logger: slog.New(slog.DiscardHandler)})
	for path, want := range map[string]string{
		"/api/state":                             `"level":"warning"`,
		"/api/machines?first=30&labels":          `"total":10240`,
		"/api/machines?first=30&search=pc-10001": learnerID(10_001),
		"/api/machines?id=" + learnerID(7):       `"pc-7"`,
	} {
		w := httptest.NewRecorder()
		page.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		body := w.Body.String()
		if !strings.Contains(body, want) || strings.Contains(body, "a100") || len(body) > wire.MaxAnswer {
			t.Errorf("%s: status %d, and %d bytes: %.500s", path, w.Code, len(body), body)
		}
	}

	// The push comes last, because it keeps the leader busy. The log refuses an entry that is too large.
	pushed := v.push()
	counts := pushed.verdict.Counts
	if counts[planner.OutcomeOffline]+counts[planner.OutcomePending] < v.learners || pushed.bytes > small {
		t.Errorf("push took %d bytes, and counts %v:\n%s", pushed.bytes, counts, pushed.output)
	}
	wanted := map[string]string{"status": "of 10240 machines are up to date", "show pc-8": "outdated"}
	for command, want := range wanted {
		if got := v.pacectl(strings.Fields(command)...); !strings.Contains(got.output, want) || got.bytes > small {
			t.Errorf("after the push, %s took %d bytes:\n%s", command, got.bytes, got.output)
		}
	}
}
