package consensus

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/util/limit"
)

// warnings collects the lines of a log, from level warn up.
type warnings struct {
	mu    sync.Mutex
	lines []string
}

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, string(line))
	return len(line), nil
}

func (w *warnings) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (w *warnings) all() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.lines)
}

// Raft's sender for a voter can outlive its leader's term, and then reads the next leader's entries or snapshot.
// Whether it sends them is a coin toss inside raft, so the test repeats.
func TestFormerLeaderIsNotAccused(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		t.Run(fmt.Sprint("compacted=", compacted), func(t *testing.T) {
			for range 10 {
				simulate(t, func(q *testFleet) { outliveTerm(q, compacted) })
			}
		})
	}
}

// outliveTerm lets n-a's call to n-c hang until n-b leads. n-c then returns, and has not heard of the new term.
func outliveTerm(q *testFleet, compacted bool) {
	a := q.start("n-a")
	b := q.promote(a, "n-b")
	q.promote(a, "n-c")
	q.stop("n-c")
	hanging := q.network.listen("n-c") // It never accepts a connection.
	defer hanging.Close()
	time.Sleep(time.Second)
	q.apply(a, 1)

	q.must(a.raft.LeadershipTransferToServer("n-b", "n-b").Error())
	q.want("n-b leads", b.IsLeader)
	q.commits()
	if compacted {
		config := a.raft.ReloadableConfig()
		config.TrailingLogs = 0
		q.must(a.raft.ReloadConfig(config))
		q.must(a.raft.Snapshot().Error())
	}

	var logged warnings
	q.start("n-c", func(cfg *Config) { cfg.Logger = logged.logger() })
	hanging.Close()
	q.agree()
	time.Sleep(time.Second)
	if lines := logged.all(); len(lines) > 0 {
		q.Fatalf("n-c warns: %q", lines)
	}
}

// unlistable is a snapshot store on a failing disk.
type unlistable struct{ raft.SnapshotStore }

func (unlistable) List() ([]*raft.SnapshotMeta, error) { return nil, os.ErrPermission }

func TestOnlyMalformedMessagesAreWarnedAbout(t *testing.T) {
	snapshot := func(edit func(*forgedSnapshot)) func(thief) error {
		return func(h thief) error { return h.install(edit) }
	}
	for name, test := range map[string]struct {
		send  func(thief) error
		warns bool
	}{
		"late snapshot": {send: snapshot(func(s *forgedSnapshot) { s.LastLogIndex = 1 })},
		"snapshot is cut off": {send: func(h thief) error {
			return h.install(func(s *forgedSnapshot) { // The sender hangs up after its timeout.
				s.body = io.LimitReader(s.body, s.Size/2)
			})
		}},
		"receiver's disk fails": {send: func(h thief) error {
			h.q.open["n-b"].transport.validator.snapshots = unlistable{}
			return h.install(func(*forgedSnapshot) {})
		}},
		"junk snapshot": {warns: true, send: snapshot(func(s *forgedSnapshot) { s.set([]byte("junk")) })},
		"snapshot of a future term": {
			warns: true, send: snapshot(func(s *forgedSnapshot) { s.LastLogTerm = s.Term + 1 }),
		},
		"entry of a future term": {
			warns: true, send: func(h thief) error { return h.append(func(e *raft.Log) { e.Term++ }) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			withThief(t, func(h thief) {
				var logged warnings
				synctest.Wait()
				h.q.open["n-b"].transport.validator.log = limit.NewLog(logged.logger())
				h.refused(name, func() error { return test.send(h) })
				synctest.Wait()
				if lines := logged.all(); (len(lines) > 0) != test.warns {
					h.q.Errorf("want a warning: %t, got %q", test.warns, lines)
				}
			})
		})
	}
}
