package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/signed"
	"pace-node/internal/store"
	"pace-node/internal/wire"
)

// This file is what every machine does: it answers the leader's orders, runs its turns, and repeats check.

const (
	// checkInterval is how often a machine runs check between turns.
	checkInterval = 5 * time.Minute
	// heartbeat is how long a machine waits for news before it answers about a running turn anyway.
	heartbeat = 5 * time.Second
	// runnerTimeout is how long the runner may fail to answer before the machine is unhealthy. An upgrade needs less.
	runnerTimeout = time.Minute
)

// orderKind says what the leader wants.
type orderKind string

const (
	orderProbe   orderKind = "probe"   // say how you are
	orderCopy    orderKind = "copy"    // download a bundle
	orderPrepare orderKind = "prepare" // download it, and make sure that it could start
	orderApply   orderKind = "apply"   // start a turn unless it has started, and say how far it is
	orderWatch   orderKind = "watch"   // say how far a turn is; if it has not started, it never will
	orderLeft    orderKind = "left"    // say how far the download is
	orderOutput  orderKind = "output"  // say what the latest turn printed last
	orderLog     orderKind = "log"     // send a piece of all that a turn printed
	orderSigners orderKind = "signers" // try the signer list again
	orderRemoved orderKind = "removed" // fail if you trust a removed signer
	orderRun     orderKind = "run"     // start a signed command unless it has started, and say how far it is
)

// order is the request of wire.VerbBundleOrder, which only the leader may send.
type order struct {
	Kind     orderKind      `json:"op"`
	Fleet    string         `json:"cluster"`            // the sender's
	Epoch    uint64         `json:"epoch,omitempty"`    // the sender's recovery epoch
	Signer   string         `json:"signer,omitempty"`   // probe: the key that the machine should trust
	Revision uint64         `json:"revision,omitempty"` // probe: what a voter must have caught up with
	Bundle   fleet.Bundle   `json:"bundle,omitzero"`
	Attempt  string         `json:"attempt,omitempty"` // unique across fleets and recoveries
	Upgrade  string         `json:"upgrade,omitempty"`
	Soak     time.Duration  `json:"soak_ns,omitempty"`
	Seen     executor.Phase `json:"seen,omitempty"`    // the phase that the leader knows
	Signers  int            `json:"signers,omitempty"` // how many versions of the signer list to wait for
	List     string         `json:"list,omitempty"`    // signers: the id of the latest one

	Log executor.OutputQuery  `json:"log,omitzero"`
	Run executor.CommandOrder `json:"run,omitzero"`

	// Labels are the assigned ones. A learner's own copy of the state may not have the latest change yet.
	Labels map[string]string `json:"labels,omitempty"`

	// What apply must find. The leader knows what it delivered, but not whether the machine still has it.
	Secrets     map[string]int64 `json:"secrets,omitempty"` // the serial of each, by name
	HelperFiles bool             `json:"helper_files,omitempty"`
}

// reply answers an order.
type reply struct {
	progress
	Unable    string `json:"unable,omitempty"`     // probe: why the machine does not accept the bundle
	CanReboot bool   `json:"can_reboot,omitempty"` // probe
	Unsure    bool   `json:"unsure,omitempty"`     // probe: the machine cannot read its record of turns now
	Left      int64  `json:"left,omitempty"`       // left: bytes
	Output    string `json:"output,omitempty"`

	Log executor.Chunk         `json:"log,omitzero"`
	Run executor.CommandResult `json:"run,omitzero"`
}

// lacks reports whether the answer to a probe shows that the machine does not have the bundle with this serial.
func (r *reply) lacks(serial int64) bool {
	// A turn that was just accepted, or that never started, leaves Serial empty.
	knowsSerial := !r.Unsure && r.State != fleet.AttemptRunning && r.State != fleet.AttemptNotStarted
	return knowsSerial && r.Serial != serial
}

// progress describes a machine's latest turn, and its health.
type progress struct {
	Attempt   string             `json:"attempt,omitempty"`
	State     fleet.AttemptState `json:"state,omitempty"`
	Phase     executor.Phase     `json:"phase,omitempty"`
	Error     string             `json:"error,omitempty"`
	Rebooted  bool               `json:"rebooted,omitempty"` // or is about to
	Serial    int64              `json:"serial,omitempty"`   // of the bundle that the machine has
	Unhealthy string             `json:"unhealthy,omitempty"`

	// The last lines of the scripts that caused Error and Unhealthy. They are only for administrators.
	ErrorLine     string `json:"error_line,omitempty"`
	UnhealthyLine string `json:"unhealthy_line,omitempty"`
}

// machine is this machine's own state. It lets a probe be answered without starting the root unit.
type machine struct {
	attempts chan order    // accepted, and not yet started
	loaded   chan struct{} // closed after the first try to read the last run

	mu             sync.Mutex
	progress       progress
	unknown        error         // why progress cannot be trusted
	changed        chan struct{} // closed and replaced when progress changes
	probed         order         // the latest probe,
	told           reply         // and its answer
	recordReplaced bool          // root's record was deleted or replaced since that probe
}

func (m *machine) setLocked(p progress) {
	m.progress = p
	close(m.changed)
	m.changed = make(chan struct{})
}

// ServeOrder answers wire.VerbBundleOrder.
func (s *Service) ServeOrder(ctx context.Context, payload []byte) ([]byte, error) {
	o, err := wire.DecodeDocument[order](payload)
	if err != nil {
		return nil, err
	}

	// A leader keeps its key when it leaves, and a stranger's fleet can make it lead again.
	if o.Fleet != s.node.View().FleetID() {
		return nil, api.Refuse("the order is from another fleet", "")
	}
	// A leader also keeps its key when it recovers the fleet, and only a person may follow a recovery.
	if o.Epoch != s.node.View().Epoch() {
		return nil, wire.NewError(wire.CodeRosterNotApplied, "the order is from another recovery of the fleet", "")
	}

	answer, err := s.execute(ctx, o)
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

// execute carries out an order. After an error, the leader asks again.
func (s *Service) execute(ctx context.Context, o order) (reply, error) {
	select {
	case <-s.own.loaded:
	case <-ctx.Done():
		return reply{}, ctx.Err()
	}

	if err := s.awaitSigners(ctx, o.Signers); err != nil {
		return reply{}, err
	}

	switch o.Kind {
	case orderSigners:
		return reply{}, s.answerSigners(ctx, o.List)
	case orderRemoved:
		return reply{}, s.checkRemoved()
	case orderProbe:
		return s.answerProbe(ctx, o)
	case orderCopy:
		return reply{}, s.download(ctx, o.Bundle)
	case orderPrepare:
		return reply{}, s.prepare(ctx, o.Bundle)
	case orderLeft:
		return reply{Left: s.store.DownloadLeft()}, nil
	case orderApply, orderWatch:
		return s.answerAttempt(ctx, o)
	case orderRun:
		return s.answerRun(ctx, o.Run)
	case orderLog:
		chunk, err := s.readLog(ctx, o.Log)
		return reply{Log: chunk}, err
	case orderOutput:
		status, err := s.runner.Status(ctx)
		if status.Fleet != s.node.View().FleetID() { // A former fleet's output is not for this one.
			return reply{}, err
		}
		return reply{Output: status.Output}, err
	}
	return reply{}, fmt.Errorf("unknown order %q", wire.Printable(string(o.Kind)))
}

func (s *Service) answerProbe(ctx context.Context, o order) (reply, error) {
	if !s.catchUp(ctx, o.Revision) {
		return reply{}, errors.New("it is behind the other voters")
	}
	unable := s.unable(o.Signer)

	s.own.mu.Lock()
	defer s.own.mu.Unlock()
	answer := reply{progress: s.own.progress, Unable: unable, CanReboot: s.runner.CanReboot()}
	answer.Unsure = s.own.unknown != nil
	if o.Bundle.Serial != 0 { // A probe without a bundle is for a push that may yet be refused.
		s.own.probed = o
		s.own.told = answer
		s.own.recordReplaced = false
	}
	return answer, nil
}

// HasNews reports whether this machine would answer the leader's last probe differently now.
// The node should then announce itself. HasNews may read a file.
func (s *Service) HasNews() bool {
	s.own.mu.Lock()
	defer s.own.mu.Unlock()

	told := &s.own.told
	becameAble := told.Unable != "" && s.unable(s.own.probed.Signer) == ""
	becameSure := told.Unsure && s.own.unknown == nil
	changedHealth := told.Unhealthy != s.own.progress.Unhealthy
	return s.own.probed.Kind != "" && (becameAble || becameSure || changedHealth || s.own.recordReplaced)
}

// Able reports whether this machine accepts bundles. It reads a file.
func (s *Service) Able() bool { return s.unable("") == "" }

// unable returns why this machine accepts no bundle from signer, or "". An empty signer stands for any trusted key.
func (s *Service) unable(signer string) string {
	const remedy = ". On that machine, run: sudo pacectl trust FILE.pub"
	isSigner := func(key signed.Key) bool { return signer == "" || key.Fingerprint() == signer }

	if why := s.node.RefusesWork(); why != "" { // A machine that has opted out needs no key.
		return why
	}

	switch keys, err := s.cfg.Home.Keys(); {
	case err != nil:
		return err.Error()
	case signer != "" && s.Removed(signer):
		return "the bundle's key was removed from the fleet. To sign with another, run: pacectl push FOLDER"
	case len(keys) == 0:
		return "it trusts no key" + remedy
	case !slices.ContainsFunc(keys, isSigner):
		return "it does not trust the bundle's key" + remedy
	}
	return ""
}

// prepare finds this machine's own problems before its turn, when they cannot be taken for the bundle's.
func (s *Service) prepare(ctx context.Context, b fleet.Bundle) error {
	if why := s.unable(""); why != "" {
		return errors.New(why)
	}

	status, err := s.runner.Status(ctx)
	if err != nil {
		return err
	}
	if status.Phase.Running() {
		return executor.ErrBusy
	}

	err = s.download(ctx, b)
	if errors.Is(err, store.ErrNoCopy) {
		return fmt.Errorf("%w. Start any offline voters, or run: pacectl push FOLDER", err)
	}
	return err
}

// answerAttempt returns a turn's progress when the leader does not know it yet, and at the latest after a heartbeat.
func (s *Service) answerAttempt(ctx context.Context, o order) (reply, error) {
	timeout := time.After(heartbeat)
	for {
		current, changed, err := s.own.accept(o)
		if err != nil || current.State != fleet.AttemptRunning || current.Phase != o.Seen {
			return reply{progress: current}, err
		}

		select {
		case <-changed:
		case <-timeout:
			return reply{progress: current}, nil
		case <-ctx.Done():
			return reply{}, ctx.Err()
		}
	}
}

// accept returns the progress of the order's turn. It starts a new turn, which then outlives the request.
func (m *machine) accept(o order) (progress, <-chan struct{}, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	next := progress{Attempt: o.Attempt, State: fleet.AttemptNotStarted, Unhealthy: m.progress.Unhealthy}
	next.UnhealthyLine = m.progress.UnhealthyLine
	switch {
	case m.unknown != nil || m.progress.Attempt == o.Attempt:
	case m.progress.State == fleet.AttemptRunning || len(m.attempts) > 0:
		next.Error = executor.ErrBusy.Error()
		return next, nil, nil
	case o.Kind == orderWatch:
		next.Error = "it did not get its turn in time"
		m.setLocked(next) // A delayed order to apply now gets the same answer.
	default:
		next.State = fleet.AttemptRunning
		m.setLocked(next)
		m.attempts <- o
	}
	return m.progress, m.changed, m.unknown
}

// runAttempts runs turns, and check between them. One goroutine does both, so they never overlap.
func (s *Service) runAttempts(ctx context.Context) {
	status, err := s.runner.Status(ctx)
	s.observe(status, err)
	close(s.own.loaded)

	// A run that restarted this node must be confirmed, or it is undone.
	if err != nil || status.Phase.Running() {
		status = s.finish(ctx)
	}

	checks := time.NewTicker(checkInterval)
	defer checks.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case o := <-s.own.attempts:
			status = s.runAttempt(ctx, o)
		case <-checks.C:
			if status.HasCheck {
				status = s.check(ctx, status)
			}
		}
	}
}

func (s *Service) runAttempt(ctx context.Context, o order) executor.Status {
	// Only the runner knows whether the turn has started: an error may mean that its reply was lost.
	startErr := s.start(ctx, o)
	status := s.awaitStatus(ctx, s.runner.Status)
	if ctx.Err() != nil {
		return status // Stopping is not a result. The leader asks again after the restart.
	}
	if status.GrantID == o.Attempt {
		return s.finish(ctx)
	}

	cause := fmt.Sprint("apply did not start: ", startErr)
	s.cfg.Logger.Warn("Configuration "+signed.Version(o.Bundle.Serial)+": "+cause, "event", "bundle-not-started")

	s.own.mu.Lock()
	defer s.own.mu.Unlock()
	s.own.unknown = nil
	s.own.setLocked(progress{
		Attempt: o.Attempt, State: fleet.AttemptNotStarted, Error: cause,
		Unhealthy: status.Unhealthy, UnhealthyLine: status.UnhealthyLine,
	})
	return status
}

func (s *Service) start(ctx context.Context, o order) error {
	if err := s.prepare(ctx, o.Bundle); err != nil {
		return err
	}
	baseline, err := s.baseline(ctx)
	if err != nil {
		return err
	}

	file, err := s.store.Open(ctx, fileOf(o.Bundle))
	if err != nil {
		return err
	}
	defer file.Close()

	request := s.cfg.Machine()
	if err := s.checkInputs(o, request.Secrets); err != nil {
		return err
	}

	request.Fleet = s.node.View().FleetID()
	request.Labels = fleet.MergeLabels(request.Labels, o.Labels)
	request.Machine = s.node.ID()
	request.GrantID = o.Attempt
	request.Upgrade = o.Upgrade
	request.Soak = o.Soak
	request.Baseline = uint8(baseline)
	return s.runner.Start(ctx, request, file)
}

// checkInputs fails if the machine has lost something that apply reads. Provisioning notices that too, and repairs it.
func (s *Service) checkInputs(o order, secrets []string) error {
	held := map[string]int64{}
	for _, document := range secrets {
		if secret, err := signed.ReadSecret(document); err == nil {
			held[secret.Name] = secret.Serial
		}
	}
	for name, serial := range o.Secrets {
		if held[name] < serial {
			return fmt.Errorf("it has lost the secret %s, and waits for a new copy", api.Word(name))
		}
	}

	if !o.HelperFiles {
		return nil
	}
	if err := s.cfg.VerifyHelperFiles(); err != nil {
		return fmt.Errorf("the helper's files are damaged, and it waits for a new copy: %w", err)
	}
	return nil
}

// finish follows the last run to its end.
func (s *Service) finish(ctx context.Context) executor.Status {
	status := s.awaitStatus(ctx, func(ctx context.Context) (executor.Status, error) {
		return s.runner.Finish(ctx, s.testNetwork, func(status executor.Status) { s.observe(status, nil) })
	})
	if ctx.Err() != nil {
		return status
	}
	s.observe(status, nil)

	switch name := "Configuration " + signed.Version(status.Serial); status.Phase {
	case executor.Applied:
		s.cfg.Logger.Info(name+" applied", "event", "bundle-applied")
	case executor.NeedsReboot:
		s.cfg.Logger.Warn(name+" needs a reboot: "+status.Error, "event", "bundle-needs-reboot")
	case executor.Failed:
		s.cfg.Logger.Warn(name+" failed: "+failureOf(status), "event", "bundle-failed", "last_line", status.ErrorLine)
	default:
	}
	return status
}

// awaitStatus repeats ask until the runner answers, or ctx ends.
func (s *Service) awaitStatus(ctx context.Context, ask func(context.Context) (executor.Status, error)) executor.Status {
	var failingSince time.Time
	for failures := 0; ; failures++ {
		status, err := ask(ctx)
		if err == nil {
			return status
		}

		s.observe(status, err)
		if failures == 0 {
			failingSince = time.Now()
		}
		if time.Since(failingSince) >= runnerTimeout { // No check runs meanwhile, so nothing else would show it.
			s.setHealth("cannot run bundles: "+err.Error(), "")
		}
		if !limit.Sleep(ctx, backoff(failures)) {
			return status
		}
	}
}

// observe records the runner's answer.
func (s *Service) observe(status executor.Status, err error) {
	s.own.mu.Lock()
	defer s.own.mu.Unlock()

	s.own.unknown = err
	if err == nil {
		s.own.setLocked(s.progressOf(status))
	}
}

// check runs check once, and returns the status of the last run. last is the status that this node knows.
func (s *Service) check(ctx context.Context, last executor.Status) executor.Status {
	status, err := s.runner.Check(ctx)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.setHealth("cannot run check: "+err.Error(), "")
	case status.GrantID != last.GrantID || status.Phase != last.Phase: // Root's record was deleted or replaced.
		last = s.finish(ctx)
		s.own.mu.Lock()
		defer s.own.mu.Unlock()
		s.own.recordReplaced = true
	default:
		s.setHealth(status.Unhealthy, status.UnhealthyLine)
	}
	return last
}

// setHealth records why this machine is unhealthy, or "". lastLine is what check printed last.
func (s *Service) setHealth(unhealthy, lastLine string) {
	s.own.mu.Lock()
	defer s.own.mu.Unlock()

	switch unhealthy {
	case s.own.progress.Unhealthy:
	case "":
		s.cfg.Logger.Info("This machine is healthy again", "event", "check-passed")
	default:
		s.cfg.Logger.Warn("This machine is unhealthy: "+unhealthy, "event", "check-failed", "last_line", lastLine)
	}
	s.own.progress.Unhealthy = unhealthy
	s.own.progress.UnhealthyLine = lastLine
}

func (s *Service) progressOf(status executor.Status) progress {
	rebooting := status.Phase == executor.Rebooting || status.Phase == executor.RebootingToRevert
	p := progress{
		Attempt:   status.GrantID,
		State:     attemptState(status),
		Phase:     status.Phase,
		Serial:    status.Current,
		Unhealthy: status.Unhealthy,
		Rebooted:  status.Rebooted || (rebooting && s.runner.CanReboot()),

		UnhealthyLine: status.UnhealthyLine,
	}

	if status.Phase == executor.NeedsReboot {
		p.Error = status.Error
	}
	if status.Phase == executor.Failed {
		p.Error = failureOf(status)
		p.ErrorLine = status.ErrorLine
	}
	return p
}

// failureOf says why a run failed, and where that left the machine.
func failureOf(status executor.Status) string {
	switch {
	case status.RevertError != "":
		return status.Error + " (going back failed: " + status.RevertError + ")"
	case status.Reverted && status.Current == status.Serial:
		return status.Error + " (the same bundle was applied again)"
	case status.Reverted && status.Current != 0:
		return status.Error + " (went back to " + signed.Version(status.Current) + ")"
	case status.Reverted:
		return status.Error + " (went back)"
	}
	return status.Error + " (nothing to go back to)"
}
