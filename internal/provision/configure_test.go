package provision

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/queue"
)

// TestStandbyLooksAtItsMeans: who does not lead tells what it could not provision with, and nothing else.
func TestStandbyLooksAtItsMeans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "default.json")
		if err := os.WriteFile(path, []byte(trivial), 0o600); err != nil {
			t.Fatal(err)
		}
		f := newFleet(t, Config{Workers: 1, Default: path})
		defer f.close()
		synctest.Wait()
		if f.means != nil || f.handOvers != 0 || len(f.conditions) != 0 {
			t.Fatalf("%v, %d hand-overs, conditions %v", f.means, f.handOvers, f.conditions)
		}
		f.want("paused", "", 1) // for want of leadership
		f.want("discover_cycles_total", "", 0)
		f.p.Lead(true)
		f.p.Lead(false)
		synctest.Wait()
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if !errors.Is(f.means, os.ErrNotExist) || f.handOvers != 0 || len(f.conditions) != 0 {
			t.Fatalf("%v, %d hand-overs, conditions %v", f.means, f.handOvers, f.conditions)
		}
	})
}

// TestQuiesce: a node that stops has its cycles at a stage's boundary while it still leads, and begins nothing any more.
func TestQuiesce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, Config{Workers: 1, Default: trivial})
		defer f.close()
		f.add("a", func(m *machine) { m.latency = 1500 * time.Millisecond })
		f.add("b")
		f.p.Lead(true)
		synctest.Wait()
		if a := f.send(f.event("a")); !a.Admitted {
			t.Fatalf("%+v", a)
		}
		time.Sleep(3500 * time.Millisecond) // in configure
		synctest.Wait()
		f.p.Quiesce(context.Background())
		if m := f.get("a"); m.working != 0 || m.digest == "" || !slices.Equal(m.log[len(m.log)-1:], []string{"configure"}) {
			t.Errorf("steps %v, digest %q", m.log, m.digest)
		}
		if a := f.send(f.event("b")); a.Admitted || a.Refused != "paused" { // dropped, and counted as any other
			t.Errorf("%+v", a)
		}
		dropped := 0.0
		f.p.post(func(now time.Time) {
			for _, s := range f.p.Samples(now) {
				if s.Metric == "pace_provision_refused_total" && s.Value == "paused" {
					dropped = s.V
				}
			}
		})
		synctest.Wait()
		if dropped != 1 {
			t.Errorf("%g are counted, want 1", dropped)
		}
		before := len(f.get("b").log)
		f.p.Discover()
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		if n := len(f.get("b").log); n != before {
			t.Errorf("%d steps were begun after it", n-before)
		}
		if why := f.q.PausedBy(); why != queue.PauseStopping {
			t.Errorf("paused by %q", PauseText(why))
		}
		begun := time.Now()
		f.p.Lead(false) // handed over
		f.p.Stop(context.Background())
		if took := time.Since(begun); took > 0 {
			t.Errorf("the rest took %s", took)
		}
	})
}
