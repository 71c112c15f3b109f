package queue

import (
	"fmt"
	"testing"
	"time"
)

// checkAnswers tries Reprovision in every state. It must report success only if it has an effect.
func checkAnswers() error {
	fresh := func(prepare func(q *Queue)) *Queue {
		q := leading(10)
		prepare(q)
		return q
	}
	put := func(q *Queue) { q.Add(t0, seen("a", t0)) }
	run := func(q *Queue) Job {
		put(q)
		j, _ := q.Take(t0)
		q.Begin(t0, j)
		return j
	}
	end := func(r Result) func(q *Queue) {
		return func(q *Queue) { q.Finish(t0, run(q), r) }
	}
	parked := end(Result{Outcome: OutcomeError, Stage: StageHelper, Error: "x", Permanent: true})
	held := end(Result{Outcome: OutcomeSuccess, Stage: StageRestart})
	for _, c := range []struct {
		name        string
		prepare     func(q *Queue)
		reprovision Answer
	}{
		{"unknown", func(*Queue) {}, AnswerQueued},
		{"waiting", put, AnswerWaiting},
		{"running", func(q *Queue) { run(q) }, AnswerAgain},
		{"held", held, AnswerQueued},
		{"confirmed", func(q *Queue) { held(q); q.Confirmed(t0, "a") }, AnswerQueued},
		{"confirmed long ago", func(q *Queue) { held(q); q.Confirmed(t0, "a"); q.Tick(t0.Add(time.Minute)) }, AnswerQueued},
		{"parked", parked, AnswerQueued},
		{"deferred", end(Result{Outcome: OutcomeDeferred, Stage: StageHelper}), AnswerQueued},
		{"backing off", end(Result{Outcome: OutcomeError, Stage: StageHelper}), AnswerQueued},
		{"shut down", func(q *Queue) { end(Result{Outcome: OutcomeShutdown})(q); q.Tick(t0.Add(time.Minute)) }, AnswerQueued},
		{"paused", func(q *Queue) { parked(q); q.Pause(PauseOperator) }, AnswerPaused},
		{"full", func(q *Queue) { parked(q); q.cfg.Capacity = 1; q.Add(t0, seen("b", t0)) }, AnswerFull},
	} {
		q := fresh(c.prepare)
		was := q.gen
		if got := q.Reprovision(t0, "a"); got != c.reprovision {
			return fmt.Errorf("%s: reprovision says %q", c.name, got.Row().Text)
		} else if got.Row().Effect != (q.gen > was) {
			return fmt.Errorf("%s: reprovision says %q with %d new runs", c.name, got.Row().Text, q.gen-was)
		}
		if err := faults(q); err != nil {
			return err
		}
	}
	texts := map[string]bool{}
	for _, r := range Answers {
		if r.Text == "" || texts[r.Text] || (!r.Effect && r.Hint == "") {
			return fmt.Errorf("answer %d: %q, hint %q", r.Answer, r.Text, r.Hint)
		}
		texts[r.Text] = true
	}
	return nil
}

func TestOperatorAnswers(t *testing.T) {
	if err := checkAnswers(); err != nil {
		t.Fatal(err)
	}
}

func TestRetryTwiceIsOneAttempt(t *testing.T) {
	q := leading(10)
	add(t, q, t0, seen("a", t0), Admitted)
	finish(t, q, t0, take(t, q, t0, "a"), Result{Outcome: OutcomeError, Stage: StageHelper, Error: "x", Permanent: true})
	if a := q.Reprovision(t0, "a"); a != AnswerQueued {
		t.Fatal(a.Row().Text)
	}
	if a := q.Reprovision(t0, "a"); a != AnswerWaiting {
		t.Fatal(a.Row().Text)
	}
	take(t, q, t0, "a")
	none(t, q, t0)
}

func TestRemovingARunningMachineEndsItsRun(t *testing.T) {
	q := leading(10)
	add(t, q, t0, seen("a", t0), Admitted)
	j := take(t, q, t0, "a")
	if q.Removed("a"); q.IsCurrent("a", j.Generation) {
		t.Fatal("still current")
	}
	add(t, q, t0, seen("a", t0), Admitted)
	none(t, q, t0) // its worker has not ended yet
	q.Finish(t0, j, Result{Outcome: OutcomeError})
	take(t, q, t0, "a")
}

func TestEntries(t *testing.T) {
	q := leading(2)
	for _, id := range []string{"w", "h"} {
		add(t, q, t0, seen(id, t0), Admitted)
	}
	add(t, q, t0, seen("over", t0), Full)
	take(t, q, t0, "w")
	var got []string
	for _, e := range q.Entries() {
		got = append(got, e.ID+":"+e.State.String())
	}
	want := []string{"h:waiting", "over:waiting", "w:running"}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("%v, want %v", got, want)
	}
	if added, ok := q.Oldest(); !ok || !added.Equal(t0) {
		t.Fatal("the oldest entry is not found")
	}
}

// TestAskedStaysUntilConfirmed: what a person asked for is tried again after a failure, also where the machine itself says
// that it wants nothing, until a run is confirmed or the machine is removed.
func TestAskedStaysUntilConfirmed(t *testing.T) {
	failed := Result{Outcome: OutcomeError, Stage: StageConfigure, Error: "x", Unreachable: true}
	q := leading(10)
	now := t0
	next := func(want bool, r Result) {
		t.Helper()
		j := take(t, q, now, "a")
		if j.Asked != want {
			t.Fatalf("asked is %v, want %v", j.Asked, want)
		}
		finish(t, q, now, j, r)
	}
	add(t, q, now, seen("a", now), Admitted)
	next(false, failed)
	q.Reprovision(now, "a")
	next(true, failed)
	q.Reachable(now, "a")
	q.Tick(now)
	next(true, Result{Outcome: OutcomeDeferred, Stage: StageHelper, RetryAfter: time.Second})
	now = now.Add(time.Second)
	q.Tick(now)
	next(true, Result{Outcome: OutcomeSuccess, Stage: StageRestart})
	now = now.Add(DefaultHold) // not confirmed
	q.Tick(now)
	now = now.Add(BackoffMax)
	q.Tick(now)
	next(true, Result{Outcome: OutcomeSuccess, Stage: StageRestart})
	q.Confirmed(now, "a")
	now = now.Add(MinInterval)
	q.Tick(now)
	add(t, q, now, seen("a", now), Admitted)
	next(false, failed)

	// A word that comes while another run is at work is about the one after it.
	now = now.Add(BackoffMax)
	q.Tick(now)
	j := take(t, q, now, "a")
	q.Begin(now, j)
	q.Reprovision(now, "a")
	finish(t, q, now, j, Result{Outcome: OutcomeSuccess, Stage: StageRestart})
	q.Confirmed(now, "a")
	next(true, failed)
	q.Removed("a")
	add(t, q, now, seen("a", now), Admitted)
	next(false, failed)
}
