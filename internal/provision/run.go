package provision

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/format/terms"
	"pace-node/internal/format/wire"
	"pace-node/internal/provision/helper"
	"pace-node/internal/queue"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// A run takes these steps, and enters a stage for each one:
//
//	probe, inventory, csr, helper, configure, confirm
//
// The inventory describes the machine to the helper, and csr is the machine's certificate request.
// All steps except helper and confirm are orders, which are the leader's requests to one machine.

const (
	queryTimeout     = 2 * time.Second
	stepTimeout      = 10 * time.Second
	configureTimeout = 30 * time.Second
	maxErrorText     = 4096 // characters; a machine writes its own errors
)

var queryBackoff = limit.Backoff{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}

// unreachable wraps the error of a machine that did not answer.
type unreachable struct{ error }

// classify turns the error of a run into its result.
func classify(err error) queue.Result {
	result := queue.Result{Outcome: queue.Error, Error: wire.Printable(fmt.Sprintf("%.*s", maxErrorText, err))}
	_, result.Unreachable = errors.AsType[unreachable](err)

	if refusal, ok := errors.AsType[*wire.Error](err); ok {
		// These refusals are normal after an election: the machine is busy, does not know this leader yet, or has
		// replaced its fencing token. The queue retries soon.
		switch refusal.Code {
		case wire.CodeBusy, wire.CodeRosterNotApplied, wire.CodeNotMember, wire.CodeLeaseRefused:
			result.Outcome = queue.NotReady
		}
	}
	return result
}

// run is one attempt to provision a machine: to deliver the helper's answer.
type run struct {
	*Service
	ctx    context.Context
	view   *fleet.View            // when the run began
	member fleet.Member           // its field Provision has the results of the earlier runs
	stage  atomic.Pointer[string] // the current stage; status requests read it from other goroutines

	status    wire.QueryAnswer
	inventory json.RawMessage
	csr       wire.CSRAnswer
	// stderr is the helper's standard error, which the leader's own log shows after a failure. It may hold secrets, so
	// never put it into the run's result, which is stored in the fleet's state.
	stderr string
}

func (s *Service) newRun(ctx context.Context, id string, record fleet.Provision) *run {
	view := s.node.View()
	member, _ := view.Member(id)
	member.ID = id // The machine may just have been removed.
	member.Provision = record

	return &run{Service: s, ctx: ctx, view: view, member: member}
}

// enter starts a stage. Call leave once the stage has succeeded.
func (r *run) enter(stage string) {
	r.stage.Store(&stage)
	r.cfg.Failpoint("provision." + stage + ".before")
}

// leave ends the current stage. It only passes a failpoint, which is a place where a crash test may stop the node.
func (r *run) leave() { r.cfg.Failpoint("provision." + *r.stage.Load() + ".after") }

// probe fetches the machine's status, which includes a fencing token, named Lease. Each later step must present that
// token. The machine changes it with each configuration, so a delayed request cannot overwrite newer work.
func (r *run) probe() (err error) {
	r.enter(queue.StageProbe)
	if r.status, err = r.query(r.ctx, r.member.ID); err != nil {
		return err
	}
	if r.status.Busy {
		return api.Busy("it is still writing an earlier configuration", "")
	}

	r.leave()
	return nil
}

// provision asks the helper about a probed machine, and acts on the answer.
func (r *run) provision() (queue.Result, error) {
	if err := r.collect(); err != nil {
		return queue.Result{}, err
	}
	reply, err := r.askHelper()
	if err != nil {
		return queue.Result{}, err
	}

	switch {
	case reply.Defer:
		result := queue.Result{Outcome: queue.Deferred, Error: "the helper deferred it", RetryAfter: reply.RetryAfter()}
		if reply.Msg != "" { // The reason comes early, because a table shows only the start of it.
			result.Error = fmt.Sprintf("the helper says %q", reply.Msg)
		}
		return result, nil
	case reply.Shutdown:
		_, err := step(r, api.OrderShutdown, wire.ShutdownBody{Msg: reply.Msg})
		return queue.Result{Outcome: queue.ShutDown}, err
	case reply.Upgrade != "" && !r.runsVersion(reply.Upgrade):
		return r.upgrade(reply.Upgrade)
	}

	if err := r.withdrawUpgrade(); err != nil {
		return queue.Result{}, err
	}
	return r.configure(reply.Body())
}

func (r *run) askHelper() (*helper.Answer, error) {
	r.enter(queue.StageHelper)
	start := time.Now()
	reply, err := r.helper.Run(r.ctx, r.input())
	if r.helper.HasProgram() { // Without a helper program, the reply is a default, and there is nothing to measure.
		r.cfg.Metrics.Observe(metrics.ProvisionHelperSeconds, time.Since(start))
	}
	if err != nil {
		return nil, r.helperFailed(err)
	}
	r.leave()
	return reply, nil
}

// input returns the helper's input for r, which is one attempt to provision one machine.
func (r *run) input() []byte {
	record := r.member.Provision
	machine := helper.Machine{
		Attempt:   record.Attempts + 1,
		LastError: record.LastError,
		BootID:    r.status.BootID,
		FleetID:   r.view.FleetID(),
		Platform:  r.member.Platform,
		Name:      r.member.Name,
		Labels:    map[string]string{},
	}
	maps.Copy(machine.Labels, r.member.Labels)
	if record.FirstSeen != 0 {
		machine.FirstSeen = time.Unix(record.FirstSeen, 0).UTC().Format(time.RFC3339)
	}

	return encode(helper.Input{
		Identity:      r.member.ID,
		CSR:           r.csr,
		Ed25519PubKey: helper.PubKey{PublicKey: hex.EncodeToString(r.member.Key[:])},
		Inventory:     string(r.inventory),
		Pace:          machine,
	})
}

// configure sends the helper's answer to the machine, which stores it.
func (r *run) configure(body wire.ConfigureBody) (queue.Result, error) {
	certificate, err := r.checkCertificate(body)
	if err != nil {
		return queue.Result{}, err
	}
	configured, err := step(r, api.OrderConfigure, body)
	if err != nil {
		return queue.Result{}, err
	}
	if !terms.ValidDigest(configured.Digest) {
		return queue.Result{}, errors.New("it reported an invalid digest")
	}

	// In the stage confirm, the leader commits this result. So the stage ends only later, in leader.report.
	r.enter(queue.StageConfirm)
	return queue.Result{
		Outcome: queue.Provisioned, Digest: configured.Digest,
		Expires: certificate.expires, Renewal: certificate.renewal,
	}, nil
}

// collect fetches what the helper needs from the machine.
func (r *run) collect() (err error) {
	if r.inventory, err = step(r, api.OrderInventory, api.None{}); err != nil {
		return err
	}
	if !bytes.HasPrefix(r.inventory, []byte("{")) {
		return errors.New("its inventory is not a JSON object")
	}

	if r.csr, err = step(r, api.OrderCSR, api.None{}); err != nil {
		return err
	}
	r.csr.SSLDir = wire.Printable(r.csr.SSLDir)
	if err := checkCSR(r.csr, r.member.ID, r.cfg.Options.Deny); err != nil {
		return fmt.Errorf("its certificate request cannot be used: %w", err)
	}
	return nil
}

// helperFailed counts a helper's failure, and returns the error to record.
func (r *run) helperFailed(err error) error {
	failure, ok := errors.AsType[*helper.Error](err)
	if !ok {
		return err
	}
	r.count(metrics.ProvisionHelperErrors.With(failure.Reason))

	r.stderr = failure.Stderr
	if r.stderr != "" {
		err = fmt.Errorf("%w; to see its output, run: pacectl apply %s --dry-run", err, r.name(r.member.ID))
	}
	return err
}

func (r *run) runsVersion(version string) bool {
	inventory, _ := wire.DecodeDocument[wire.Inventory](r.inventory)
	return strings.TrimPrefix(inventory.Version, "v") == strings.TrimPrefix(version, "v")
}

// upgrade asks the rollout to have the machine install the version of pace-node that the helper wants.
// The outcome Upgraded means only that the upgrade was requested. The bundle's apply script installs it later.
func (r *run) upgrade(version string) (queue.Result, error) {
	switch requested, err := r.cfg.Rollout.Upgrade(r.ctx, r.member.ID, version); {
	case err != nil: // Use %v and not %w, or classify would take the error for the machine's refusal.
		return queue.Result{}, fmt.Errorf("cannot upgrade to %s: %v", version, err)
	case !requested: // An earlier request for this version is still waiting.
		why := "it waits for the upgrade that the helper asked for"
		return queue.Result{Outcome: queue.Deferred, Error: why, RetryAfter: r.cfg.Options.Interval}, nil
	}
	return queue.Result{Outcome: queue.Upgraded}, nil
}

// withdrawUpgrade cancels the upgrade that an earlier answer asked for, if there is one.
// Call it when the machine runs the wanted version, or the helper no longer asks for one.
func (r *run) withdrawUpgrade() error {
	if r.member.Deployment.Upgrade == "" {
		return nil
	}
	if err := r.node.Propose(r.ctx, fleet.WithdrawUpgrade(r.member.ID, time.Now().Unix())); err != nil {
		return fmt.Errorf("cannot withdraw its upgrade: %v", err) // Not wrapped; see upgrade.
	}
	return nil
}

// step runs one step on the machine, with the fencing token from probe. The order's name is also the run's stage.
func step[Body, Out any](r *run, order api.Order[api.Step[Body], Out], body Body) (Out, error) {
	r.enter(order.Name())
	timeout := stepTimeout
	if order.Name() == api.OrderConfigure.Name() {
		timeout = configureTimeout
	}
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()

	answer, err := send(ctx, r.Service, order, r.member.ID, api.Step[Body]{Lease: r.status.Lease, Body: body})
	if err == nil {
		r.leave()
	}
	return answer, err
}

// query returns a machine's status. It retries briefly, because the machine may not have heard of this leader yet.
func (s *Service) query(ctx context.Context, id string) (wire.QueryAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for failures := 1; ; failures++ {
		status, err := send(ctx, s, api.OrderQuery, id, api.None{})
		if err == nil && !terms.ValidGeneratedID(status.BootID) {
			err = errors.New("it reported an invalid boot id")
		}
		if err == nil {
			return status, nil
		}

		notReady := classify(err).Outcome == queue.NotReady
		if !notReady {
			return wire.QueryAnswer{}, err
		}
		if !async.Sleep(ctx, queryBackoff.Delay(failures)) {
			return wire.QueryAnswer{}, err
		}
	}
}

// send sends an order to a machine, measures it, and names it in the error.
func send[In, Out any](ctx context.Context, s *Service, order api.Order[In, Out], id string, in In) (out Out, _ error) {
	if err := ctx.Err(); err != nil {
		return out, err
	}

	name := order.Name()
	start := time.Now()
	out, err := order.Send(ctx, s.node, id, in)
	s.cfg.Metrics.Observe(metrics.ProvisionRPCSeconds.With(name), time.Since(start))
	if err == nil {
		return out, nil
	}

	s.count(metrics.ProvisionRPCErrors.With(name))
	// Report the machine's refusal without the error around it, which only adds the request's name in the protocol.
	if refusal, ok := errors.AsType[*wire.Error](err); ok {
		return out, fmt.Errorf("%s failed on the machine: %w", name, refusal)
	}
	if errors.Is(err, api.ErrInvalidAnswer) {
		return out, fmt.Errorf("%s failed on the machine: %w", name, err)
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("it did not answer %s in time", name)
	}
	return out, unreachable{err}
}

func encode(v any) []byte {
	data, _ := wire.EncodeDocument(v) // It cannot fail for the documents of this package.
	return data
}
