//go:build unix

package scale

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/host"
	"pace-node/internal/node/web"
	"pace-node/internal/schedule/plan"
	"pace-node/test/bundletest"
)

// full returns texts that take size bytes in all. JSON doubles their quotes.
func full(count, size int) map[string]string {
	texts := map[string]string{}
	for i := range count {
		texts[fmt.Sprintf("k%02d", i)] = strings.Repeat(`"`, size/count-len("k00"))
	}
	return texts
}

// fill gives the learners as many labels and facts as they may have. pc-7 has only the fact gpu=a100.
func (v *voter) fill() {
	for first := 0; first < v.learners; first += fleet.MaxLabeled {
		edit := fleet.LabelEdit{Assign: full(16, 512)}
		for i := first; i < min(first+fleet.MaxLabeled, v.learners); i++ {
			edit.Machines = append(edit.Machines, learnerID(i))
		}
		_, err := v.Propose(v.tb.Context(), fleet.Label(edit, nil, nil, "", 1))
		check(v.tb, err)
	}

	common := full(wire.MaxFacts, wire.MaxFactBytes)
	for m := range v.View().Members() {
		facts := wire.Facts(common)
		if m.Name == "pc-7" {
			facts = wire.Facts{"gpu": "a100"}
		}
		_, err := v.API().ReportFacts(v.tb.Context(), api.Sender{Key: m.Key}, facts)
		check(v.tb, err)
	}
}

// workstation is a computer on which pace-node is not installed.
type workstation struct{ host.Host }

func (workstation) StateDir(bool) string                             { return "" }
func (workstation) Unprivileged() bool                               { return false }
func (workstation) Account() (uid, gid int, ok bool)                 { return 0, 0, false }
func (workstation) StoredSettings() (map[string]host.Setting, error) { return nil, nil }

// exchange is what one command has asked of the voter, and has printed.
type exchange struct {
	requests []api.Request
	bytes    int // of requests and answers
	verdict  api.Verdict
	status   int
	output   string
}

// pacectl runs a command against the voter, within the limits of the protocol. It interrupts the wait for a push.
func (v *voter) pacectl(args ...string) (e exchange) {
	ctx, interrupt := context.WithCancel(v.tb.Context())
	defer interrupt()
	send := func(ctx context.Context, r api.Request) ([]byte, error) {
		answer, err := v.API().AsAdmin(ctx, r)
		method, _ := wire.LookupMethod(r.Method)
		if len(answer) > int(method.MaxReply) || len(r.Payload) > int(method.MaxRequest) {
			v.tb.Errorf("%s is too large: %d bytes, and %d in the answer", r.Name, len(r.Payload), len(answer))
		}
		e.requests = append(e.requests, r)
		e.bytes += len(r.Payload) + len(answer)
		if r.Name == api.GetVerdict.Name() && err == nil {
			check(v.tb, json.Unmarshal(answer, &e.verdict))
			interrupt()
		}
		return answer, err
	}

	var out strings.Builder
	env := cli.Env{Host: workstation{}, Node: send, Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out}
	e.status = cli.Run(ctx, env, append(args, "--state-dir="+v.API().Dir.Path()))
	e.output = out.String()
	return e
}

// push pushes a bundle for all machines, and returns once the leader has said where it stands.
func (v *voter) push() exchange {
	v.tb.Setenv("XDG_CONFIG_HOME", v.tb.TempDir())
	v.tb.Setenv("HOME", v.tb.TempDir())
	key := bundletest.NewKey(v.tb)
	folder := bundletest.Folder(v.tb, map[string]string{"apply": "#!/bin/sh\n"})
	check(v.tb, os.Chmod(folder+"/apply", 0o700))

	check(v.tb, os.Rename(key.File+".pub", v.API().Dir.Path()+"/trusted-keys"))
	pushed := v.pacectl("push", folder, "--key="+key.File, "--soak=0")
	if v.View().Rollout() == nil {
		v.tb.Fatalf("the push has failed: %s", pushed.output)
	}
	return pushed
}

func TestCommandsInTheLargestFleet(t *testing.T) {
	const small = 100 << 10 // bytes, where all machines together have 60 MB
	v := startVoter(t, fleet.MaxMembers-1, "auto")
	v.fill()

	for _, c := range []struct {
		command string
		status  int
		want    string
		lines   int // at least; a longer list may take any number of bytes
	}{
		{command: "status", want: "10240 machines, 1 online"},
		{command: "status --json", want: `"machines":10240`},
		{command: "status --check", want: "OK"},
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
		"/api/state":                             `"level":"ok"`,
		"/api/machines?first=30&labels":          `"machines":10240`,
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
	if counts[plan.OutcomeOffline]+counts[plan.OutcomePending] < v.learners || pushed.bytes > small {
		t.Errorf("push took %d bytes, and counts %v:\n%s", pushed.bytes, counts, pushed.output)
	}
	wanted := map[string]string{"status": "of 10240 machines are up to date", "show pc-8": "outdated"}
	for command, want := range wanted {
		if got := v.pacectl(strings.Fields(command)...); !strings.Contains(got.output, want) || got.bytes > small {
			t.Errorf("after the push, %s took %d bytes:\n%s", command, got.bytes, got.output)
		}
	}
}

// BenchmarkCommands measures what one command costs the node that answers it. test/figures runs it.
// All learners are connected, and lack the newest push.
func BenchmarkCommands(b *testing.B) {
	for _, count := range []int{500, 10000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			count, period := count, 2*time.Second
			if testing.Short() {
				count, period = count/50, period/100
			}
			v := startVoter(b, count-1, "auto")
			v.fill()
			v.connect()
			v.push()

			// Count only this thread. Meanwhile the leader keeps probing the learners, which answer no orders.
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()

			for _, args := range [][]string{{"status"}, {"show", "pc-8"}} {
				typed := v.pacectl(args...)
				runs := 0
				before := threadTime(b)
				for began := time.Now(); time.Since(began) < period; runs++ {
					for _, request := range typed.requests { // The work of pacectl itself must not count.
						_, err := v.API().AsAdmin(b.Context(), request)
						check(b, err)
					}
				}
				b.ReportMetric(float64(threadTime(b)-before)/float64(runs), args[0]+"-ns")
				b.ReportMetric(float64(typed.bytes), args[0]+"-B")
			}
		})
	}
}

func threadTime(tb testing.TB) time.Duration {
	var now unix.Timespec
	check(tb, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now))
	return time.Duration(now.Nano())
}
