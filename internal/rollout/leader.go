package rollout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/provision/queue"
)

const (
	// stepGap collects events between two steps, because a step looks at every machine.
	stepGap = 50 * time.Millisecond
	// settleTime is how long a new leader waits for machines to reconnect before it skips them as offline.
	settleTime = 40 * time.Second
	// lostAfter is how long an applying machine may be unreachable. It covers a reboot, or going back after
	// five minutes without a voter.
	lostAfter = 10 * time.Minute
	// turnTimeout exceeds the machine's own timeouts for apply, undo and the previous apply together.
	turnTimeout = 2 * time.Hour
	// turnRetry is the wait before an applying machine is asked for its result again.
	turnRetry      = time.Second
	parallelProbes = 64
)

// leader grants turns and records their results. It lives for one term.
type leader struct {
	*Service
	since   time.Time
	newest  fleet.Bundle
	answers map[string]bool   // by id: whether the machine answered its latest probe
	turns   map[string]uint64 // by id: the latest turn that a goroutine was started for
	workers sync.WaitGroup

	mu      sync.Mutex
	reports []fleet.Report // not committed yet
}

// Lead advances the rollout for one term of leadership, which ends with ctx.
func (s *Service) Lead(ctx context.Context) {
	l := &leader{Service: s, since: time.Now(), answers: map[string]bool{}, turns: map[string]uint64{}}
	ctx, cancel := context.WithCancel(ctx)
	defer s.waiting.Store(nil)
	defer l.workers.Wait()
	defer cancel()
	reconnected := time.After(settleTime)
	var retry <-chan time.Time
	for failures := 0; ctx.Err() == nil; {
		settled, err := l.step(ctx)
		if err != nil {
			s.cfg.Logger.Debug("Cannot advance the rollout", "error", err)
		}
		if settled && err == nil {
			retry, failures = nil, 0
		} else if retry == nil {
			retry = time.After(backoff(failures))
			failures++
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wakeLeader:
			limit.Sleep(ctx, stepGap)
		case <-reconnected:
		case <-retry:
			retry = nil
			maps.DeleteFunc(l.answers, func(_ string, answered bool) bool { return !answered })
		}
	}
}

// step does what is due. If it is not settled, it must be repeated even if nothing happens.
func (l *leader) step(ctx context.Context) (settled bool, err error) {
	v := l.node.View()
	if v.Rollout() == nil {
		return true, nil
	}
	l.followTurns(ctx, v)
	l.probe(ctx, v, l.unprobed(v))
	if err := l.commitReports(ctx); err != nil {
		return false, err
	}
	if v = l.node.View(); v.Rollout() == nil || v.Rollout().Newest != l.newest {
		return false, nil
	}
	facts := queue.RolloutFacts{Leader: l.node.ID(), Online: map[string]bool{}, Helper: l.node.HasHelper()}
	settled = true
	for m := range v.Members() {
		switch {
		case !l.connected(m.ID):
		case l.answers[m.ID]:
			facts.Online[m.ID] = true
		default:
			settled = false
		}
	}
	if len(facts.Online) < v.Len() && time.Since(l.since) < settleTime {
		return false, nil
	}
	next := queue.NextRolloutStep(v, facts)
	l.waiting.Store(&next.Waiting)
	switch {
	case next.Finish:
		return settled, l.node.Propose(ctx, fleet.FinishRollout(next.Bundle))
	case next.Grant == nil:
		return settled, nil
	case !l.probe(ctx, v, next.Needs): // A session outlives a machine that lost power.
		l.wakeLeader.Send()
		return false, nil
	}
	return settled, l.node.Propose(ctx, fleet.Grant(next.Bundle, next.Grant, time.Now().Unix()))
}

// unprobed lists the connected machines that were not probed since the push, or that may answer better now.
func (l *leader) unprobed(v *fleet.View) (ids []string) {
	if l.newest != v.Rollout().Newest {
		l.newest = v.Rollout().Newest
		clear(l.answers)
	}
	for m := range v.Members() {
		if !l.connected(m.ID) {
			continue
		}
		answered, probed := l.answers[m.ID]
		_, announced := l.announced.LoadAndDelete(m.ID)
		if !probed || announced && (!answered || m.Deployment.Unable != "") {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// probe asks machines whether they accept bundles. It reports whether all answered, and as v expects.
func (l *leader) probe(ctx context.Context, v *fleet.View, ids []string) (expected bool) {
	replies, errs := make([]reply, len(ids)), make([]error, len(ids))
	var wg sync.WaitGroup
	slots := make(chan struct{}, parallelProbes)
	for i, id := range ids {
		slots <- struct{}{}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			replies[i], errs[i] = l.order(ctx, id, order{Op: "probe"})
			<-slots
		})
	}
	wg.Wait()
	expected = true
	for i, id := range ids {
		l.answers[id] = errs[i] == nil
		if m, _ := v.Member(id); errs[i] != nil {
			expected = false
		} else if (replies[i].Unable == "") != (m.Deployment.Unable == "") {
			expected = false
			l.report(fleet.Report{ID: id, Unable: replies[i].Unable})
		}
	}
	return expected
}

// followTurns starts a goroutine for each running turn that has none, including turns that another leader granted.
func (l *leader) followTurns(ctx context.Context, v *fleet.View) {
	for m := range v.Members() {
		id, d := m.ID, m.Deployment
		if d.Turn == 0 || l.turns[id] == d.Turn {
			continue
		}
		l.turns[id] = d.Turn
		turn := fmt.Sprintf("%s-%d-%d", v.FleetID(), v.Epoch(), d.Turn)
		o := order{Op: "apply", Bundle: d.Tried, Turn: turn, Upgrade: d.Upgrade}
		l.workers.Go(func() {
			if report := l.awaitTurn(ctx, id, o); ctx.Err() == nil {
				report.ID, report.Turn = id, d.Turn
				l.report(report)
			}
		})
	}
}

// awaitTurn repeats an apply order until the machine has a result.
// A machine that vanishes during its turn has failed, because the bundle may be the cause.
func (l *leader) awaitTurn(ctx context.Context, id string, o order) fleet.Report {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	for range lostAfter / turnRetry {
		if r, err := l.order(ctx, id, o); err == nil {
			return fleet.Report{Error: r.Error, Broken: r.Broken}
		}
		if !limit.Sleep(ctx, turnRetry) {
			return fleet.Report{Error: "apply did not finish in time"}
		}
	}
	return fleet.Report{Error: "it stopped answering while it applied the bundle", Lost: true}
}

func (l *leader) report(r fleet.Report) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reports = append(l.reports, r)
	l.wakeLeader.Send()
}

// commitReports commits the collected reports. After an error it keeps them all; repeating one is harmless.
func (l *leader) commitReports(ctx context.Context) error {
	l.mu.Lock()
	reports := slices.Clone(l.reports)
	l.mu.Unlock()
	for chunk := range slices.Chunk(reports, fleet.MaxReports) {
		if err := l.node.Propose(ctx, fleet.Reported(chunk, time.Now().Unix())); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reports = slices.Delete(l.reports, 0, len(reports))
	return nil
}
