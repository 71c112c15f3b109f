//go:build unix

package scale

import (
	"context"
	"encoding/json"
	"fmt"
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
		_, err := v.Propose(v.tb.Context(), fleet.Command{Payload: fleet.Label{LabelEdit: edit}, At: 1})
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

func (workstation) StateDir() string                                 { return "" }
func (workstation) UserStateDir() string                             { return "" }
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
	e.status = cli.Run(ctx, env, append([]string{"--state-dir=" + v.API().Env.Dir.Path()}, args...))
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

	check(v.tb, os.Rename(key.File+".pub", v.API().Env.Dir.Path()+"/trusted-keys"))
	pushed := v.pacectl("push", folder, "--key="+key.File, "--soak=0")
	if v.View().Rollout() == nil {
		v.tb.Fatalf("the push has failed: %s", pushed.output)
	}
	return pushed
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
