package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/provision/queue"
	"pace-node/internal/wire"
)

const (
	parallelQueries = 64
	// slowQuery is when a query gives up its slot, so that silent machines do not delay the rest.
	slowQuery = 150 * time.Millisecond
)

var commitBackoff = limit.Backoff{First: time.Second, Max: time.Minute}

// leader runs the queue for one term.
type leader struct {
	*Service
	term                      context.Context
	workers                   semaphore
	wakeDispatcher, wakeRound limit.Signal

	mu        sync.Mutex
	queue     *queue.Queue
	running   map[string]*run      // by id, until the result is committed
	commits   map[string]semaphore // by id; orders each machine's commits
	members   int                  // at the last followState
	wasPaused bool                 // at the last followState
}

// Lead provisions machines until term ends. The node must have applied all that earlier leaders committed.
func (s *Service) Lead(term context.Context) {
	o := s.cfg.Options
	rules := queue.Config{Interval: o.Interval, Capacity: o.Queue, Random: rand.Float64}
	l := &leader{
		Service: s, term: term, workers: make(semaphore, o.Workers),
		wakeDispatcher: make(limit.Signal, 1), wakeRound: make(limit.Signal, 1),
		queue:   queue.New(time.Now(), rules, s.node.View()),
		running: map[string]*run{}, commits: map[string]semaphore{},
	}
	if !errors.Is(s.helperProblem(), errNoHelper) {
		s.cfg.Logger.Info("Provisioner started", "event", "startup", "component", "provisioner")
	}
	s.count(metrics.ProvisionLeaderChanges)
	s.checkHelper()
	l.updateFailing()
	s.leader.Store(l)
	s.Changed()

	var wg sync.WaitGroup
	wg.Go(l.discover)
	l.dispatch(&wg)
	wg.Wait()

	l.mu.Lock()
	if s.leader.CompareAndSwap(l, nil) {
		s.cfg.Board.Clear(conditions.ProvisioningFailing)
	}
	l.mu.Unlock()
	s.updateHealth()
}

// followState reacts to removed members, and to the end of a pause.
func (l *leader) followState() {
	l.mu.Lock()
	defer l.mu.Unlock()
	members, paused := l.node.View().Len(), l.paused()
	if members < l.members {
		l.prune()
	}
	if l.wasPaused && !paused {
		l.wakeRound.Send() // Events were dropped during the pause.
		l.wakeDispatcher.Send()
	}
	l.members, l.wasPaused = members, paused
}

// stopped is paused for a goroutine that will wait for the pause to end. The caller holds mu.
func (l *leader) stopped() bool {
	paused := l.paused()
	l.wasPaused = l.wasPaused || paused
	return paused
}

// prune drops removed members. The caller holds mu.
func (l *leader) prune() {
	l.queue.Prune(l.node.View())
	l.updateFailing()
}

// discover runs a round at once, at each interval, and after each pause.
func (l *leader) discover() {
	for {
		l.mu.Lock()
		l.prune() // followState misses a removal that coincides with a join.
		paused := l.stopped()
		l.mu.Unlock()

		var next <-chan time.Time
		if !paused {
			next = time.After(l.cfg.Options.Interval)
			l.round()
		} else if l.HasHelper() { // A fleet without a helper is normal.
			l.log.Info("paused", "Skipping discovery, because provisioning is paused", "event", "discovery-skipped")
		}
		if !l.wakeRound.Wait(l.term, next) {
			return
		}
	}
}

// round queries all connected members. Each answer is queued as it arrives, so nothing waits for silent machines.
func (l *leader) round() {
	l.count(metrics.ProvisionDiscoverCycles)
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(semaphore, parallelQueries)
	for m := range l.node.View().Members() {
		id := m.ID
		// A new member must announce itself first, because the helper reads its labels.
		if !l.connected(id) || !m.Arrived && id != l.node.ID() {
			continue
		}
		release, ok := slots.acquire(l.term)
		if !ok {
			return
		}
		wg.Go(func() {
			defer release()
			defer time.AfterFunc(slowQuery, release).Stop()
			asked := time.Now()
			if status, err := l.query(l.term, id); err == nil {
				l.found(queue.Request{ID: id, Source: queue.SourceDiscovery, Age: time.Since(asked)}, status)
			}
		})
	}
}

// found queues a machine if its status calls for a run.
func (l *leader) found(r queue.Request, status wire.QueryAnswer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.queue.Needs(r.ID, status):
	case l.stopped():
		l.refused(r.ID, queue.Paused)
	default:
		r.BootID = status.BootID
		l.add(r)
	}
}

// add adds a request to the queue, and counts the verdict. The caller holds mu.
func (l *leader) add(r queue.Request) queue.Verdict {
	verdict := l.queue.Add(time.Now(), r)
	switch record := l.queue.Record(r.ID); {
	case verdict != queue.Accepted && verdict != queue.RunsAgain:
		l.refused(r.ID, verdict)
	case r.Source == queue.SourceDiscovery:
		l.count(metrics.ProvisionDiscovered)
	case r.Source == queue.SourceEvent:
		l.count(metrics.ProvisionEventDiscovered)
	case r.Source == queue.SourceRetry && record.Attempts > 0:
		l.count(metrics.ProvisionRetries.With(record.Stage))
	}
	l.wakeDispatcher.Send()
	return verdict
}

// refused counts a refusal. It also logs those that mean that the leader cannot keep up.
func (l *leader) refused(id string, verdict queue.Verdict) {
	l.count(metrics.ProvisionRefused.With(string(verdict)))

	switch verdict {
	case queue.Full:
		l.log.Warn("full", "The provisioning queue is full. Retrying. If this continues, raise --provision-queue",
			"event", "queue-full", "id", id)
	case queue.Stale:
		if _, member := l.node.View().Member(id); member {
			l.log.Warn("stale", "A machine waited too long. Retrying. If this continues, raise --provision-workers",
				"event", "queue-stale", "id", id)
		}
	}
}

// dispatch starts a goroutine for each job, until the term ends. A job holds a slot until it gets a worker.
func (l *leader) dispatch(wg *sync.WaitGroup) {
	slots := make(semaphore, parallelQueries)
	for {
		release, ok := slots.acquire(l.term)
		if !ok {
			return
		}
		if job, ok, retry := l.take(); ok {
			wg.Go(func() { l.process(job, release) })
		} else {
			release()
			l.wakeDispatcher.Wait(l.term, retry)
		}
	}
}

// take returns the next job. If there is none, it returns a timer for the next retry, or nil.
func (l *leader) take() (job queue.Job, ok bool, retry <-chan time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped() {
		return job, false, nil
	}
	for _, request := range l.queue.Due(time.Now()) {
		l.add(request)
	}
	job, ok = l.queue.Take()
	if at, scheduled := l.queue.NextDue(); scheduled && !ok {
		retry = time.After(time.Until(at))
	}
	return job, ok, retry
}

// process runs a job, and commits its result.
func (l *leader) process(job queue.Job, releaseSlot func()) {
	r := l.newRun(l.term, job.ID, job.Record)
	result, err := l.attempt(job, r, releaseSlot)
	if l.term.Err() != nil {
		return // This is not the machine's fault, and the next leader will find it.
	}
	if err != nil {
		result = classify(err)
	}
	result.Stage, result.BootID = *r.stage.Load(), r.status.BootID

	l.mu.Lock()
	result.Outcome = l.queue.Finish(time.Now(), job, result)
	l.updateFailing()
	l.mu.Unlock()
	l.wakeDispatcher.Send()

	if result.Outcome != "" && l.commitResult(job.ID) {
		l.report(job, r, result)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running[job.ID] == r {
		delete(l.running, job.ID)
	}
}

// attempt probes a machine before it takes a worker, so that offline machines occupy none.
func (l *leader) attempt(job queue.Job, r *run, releaseSlot func()) (queue.Result, error) {
	defer releaseSlot()
	slow := time.AfterFunc(slowQuery, releaseSlot)
	err := r.probe()
	slow.Stop()

	l.mu.Lock()
	needed, asked := l.queue.Needs(job.ID, r.status), l.queue.Record(job.ID).Asked
	l.mu.Unlock()
	switch {
	case err != nil:
		return queue.Result{}, err
	case !needed:
		return queue.Result{Outcome: queue.Unneeded}, nil
	case r.status.Exempt && !asked: // If an operator asked, the machine's refusal becomes the result.
		return queue.Result{Outcome: queue.Exempt}, nil
	}

	releaseWorker, ok := l.workers.acquire(l.term)
	if !ok {
		return queue.Result{}, l.term.Err()
	}
	defer releaseWorker()
	releaseSlot()
	if !l.start(job, r) {
		return queue.Result{Outcome: queue.Skipped}, nil
	}
	return r.provision()
}

// start reports whether a job may still run, now that it has a worker.
func (l *leader) start(job queue.Job, r *run) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.paused() {
		return false
	}
	if verdict := l.queue.Start(time.Now(), job); verdict != queue.Accepted {
		l.refused(job.ID, verdict)
		return false
	}
	l.running[job.ID] = r
	return true
}

// commit writes a machine's record to the fleet's state.
// It reads the record only after the previous commit has ended, so an older record never overwrites a newer one.
func (l *leader) commit(id string) error {
	l.mu.Lock()
	if l.commits[id] == nil {
		l.commits[id] = make(semaphore, 1)
	}
	turn := l.commits[id]
	l.mu.Unlock()

	release, ok := turn.acquire(l.term)
	if !ok {
		return l.node.NotLeader()
	}
	defer release()
	return l.node.Propose(l.term, fleet.ProvisionUpdate(id, l.record(id)))
}

func (l *leader) record(id string) fleet.Provision {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.Record(id)
}

// commitResult retries commit until it succeeds, the machine is removed, or the term ends.
func (l *leader) commitResult(id string) bool {
	for failures := 1; ; failures++ {
		err := l.commit(id)
		if err == nil {
			return true
		}
		if _, member := l.node.View().Member(id); !member || !limit.Sleep(l.term, commitBackoff.Delay(failures, 0)) {
			return false
		}
		l.log.Warn("commit", "Cannot record the result for "+l.name(id)+". Retrying", "id", id, "error", err.Error())
	}
}

// report counts and logs a committed result.
func (l *leader) report(job queue.Job, r *run, result queue.Result) {
	switch result.Outcome {
	case queue.Provisioned:
		r.leave()
		l.cfg.Metrics.Observe(metrics.ProvisionDurationSeconds, time.Since(job.Added))
		l.count(metrics.ProvisionProvisioned)
		if job.ID != l.node.ID() { // The agent has logged this machine's own configuration.
			l.cfg.Logger.Info("Configured "+api.Word(cmp.Or(r.member.Name, job.ID)),
				"event", "provisioned", "id", job.ID, "digest", result.Digest)
		}
	case queue.Deferred:
		l.count(metrics.ProvisionDeferred)
	case queue.ShutDown:
		l.count(metrics.ProvisionShutdowns)
	case queue.Error:
		l.count(metrics.ProvisionErrors.With(result.Stage))
		if result.Unreachable {
			l.count(metrics.ProvisionUnreachable)
		}
		name, cause := l.name(job.ID), result.Error+r.stderr
		l.log.Warn("failed "+job.ID, "Cannot configure "+name+": "+cause+". For details, run: pacectl show "+name,
			"event", "provision-failed", "id", job.ID, "stage", result.Stage, "error", cause,
			"attempt", job.Record.Attempts+1)
	}
}

// updateFailing raises one health check for all machines that keep failing. The caller holds mu.
func (l *leader) updateFailing() {
	count, id := l.queue.Failing()
	if count == 0 || l.term.Err() != nil {
		l.cfg.Board.Clear(conditions.ProvisioningFailing)
		return
	}
	name := l.name(id)
	detail := "Provisioning of " + name + " fails: " + l.queue.Record(id).LastError
	if count > 1 {
		detail += fmt.Sprintf(" (and %d more)", count-1)
	}
	l.cfg.Board.Raise(conditions.ProvisioningFailing, detail, name)
}
