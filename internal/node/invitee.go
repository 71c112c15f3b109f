package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/invite"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

const (
	// joinTimeout is how long pacectl join waits. The node keeps trying after that.
	joinTimeout = 25 * time.Second
	// The backoff between attempts to redeem an invite.
	redeemRetryMin = 2 * time.Second
	redeemRetryMax = time.Minute

	inviteFailed = "invite-failed"
)

// invitee uses an invite. It pins formation to the invite's fleet and trades the secret for a pre-approval.
// The join request itself is the normal one, so it waits for a person if the invite is refused.
type invitee struct {
	n      *Node
	cancel context.CancelFunc // nil without an invite; event loop only
}

// redemption is the answer of one of the invite's voters.
type redemption struct {
	endpoint string
	leader   identity.PublicKey
	refused  string // empty if this machine is approved
}

// open stores the invite of --join and resumes a stored invite. It must run before the event loop starts.
func (e *invitee) open() error {
	n := e.n
	if text := n.cfg.Settings.Join; text != "" {
		inv, err := invite.Parse(text)
		if err != nil {
			return err
		}
		if err := inv.Save(n.dir.Path()); err != nil {
			return err
		}
	}
	inv, err := invite.Load(n.dir.Path())
	if inv == nil {
		return err
	}
	if err = inv.Check(n.rec, n.cfg.Settings.FleetID); err != nil {
		n.log.Warn("Ignoring the invite", "error", err.Error())
	}
	if err != nil || n.rec.Established {
		return invite.Remove(n.dir.Path())
	}
	// Pin now: the loop's first step may resume a join request to another fleet.
	n.form.Invite(inv.Pin(), "", false)
	n.post(func(now time.Time) { e.start(now, inv, nil) })
	return nil
}

// active reports whether an invite is in use. Event loop only.
func (e *invitee) active() bool { return e.cancel != nil }

// start replaces the current invite. result, if not nil, receives the outcome of the first attempt. Event loop only.
func (e *invitee) start(now time.Time, inv *invite.Invite, result chan<- error) {
	if e.active() {
		e.cancel()
	}
	ctx, cancel := context.WithCancel(e.n.ctx)
	e.cancel = cancel
	e.n.form.Invite(inv.Pin(), "", false)
	e.n.step(now, tick)
	e.n.effect(func(context.Context) {
		// Retry after an answer too: the next leader may have a key that is not pinned yet.
		for wait := redeemRetryMin; ; wait = min(2*wait, redeemRetryMax) {
			if err := e.attempt(ctx, inv); result != nil {
				result <- err
				result = nil
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(wait):
			}
		}
	})
}

// stop deletes the invite and reports whether there was one. Event loop only.
func (e *invitee) stop() bool {
	if !e.active() {
		return false
	}
	n := e.n
	e.cancel()
	e.cancel = nil
	n.form.Invite(nil, "", false)
	n.board.Clear(inviteFailed)
	n.records.put(func(context.Context) {
		if err := invite.Remove(n.dir.Path()); err != nil {
			n.log.Warn("Cannot delete the invite", "error", err.Error())
		}
	})
	return true
}

// attempt redeems the invite once and tells formation. It returns nil if approved, or if the invite was stopped.
func (e *invitee) attempt(ctx context.Context, inv *invite.Invite) error {
	n := e.n
	answer, err := e.askVoters(ctx, inv)
	var problem *wire.Error
	switch {
	case answer == nil:
		problem = wire.NewError(wire.CodeBusy, "cannot use the invite yet: "+api.Sentence(err.Error()),
			"the node keeps trying. To give up, run: pacectl leave")
	case answer.refused != "":
		problem = wire.NewError(wire.CodeRefusedByRule, answer.refused+", so this machine needs approval to join",
			"on a voter, run pacectl approve, or create a new invite with pacectl invite")
	}
	n.post(func(now time.Time) {
		if ctx.Err() != nil {
			return
		}
		switch {
		case answer == nil: // A new invite would not help.
			n.board.RaiseWith(inviteFailed, "Cannot use the invite yet: "+err.Error(),
				api.Command("pacectl doctor {host}", inv.Voters[0].Endpoint))
		case problem != nil:
			n.board.Raise(inviteFailed, "The invite was refused: "+problem.Text)
		default:
			n.board.Clear(inviteFailed)
		}
		if answer != nil {
			pin := inv.Pin()
			pin.Keys = append(pin.Keys, answer.leader) // A voter of the invite vouches for the leader.
			n.form.Invite(pin, answer.endpoint, problem == nil)
			n.step(now, tick)
		}
	})
	if problem == nil || ctx.Err() != nil {
		return nil
	}
	return problem
}

// askVoters returns the first approval, else the first refusal, else nil and the first error.
// One refusal is not final, because that voter may be behind.
func (e *invitee) askVoters(ctx context.Context, inv *invite.Invite) (refusal *redemption, failure error) {
	var endpoints []string
	for _, v := range inv.Voters {
		endpoints = append(endpoints, v.Endpoint)
	}
	// Discovery or a seed may have found a voter at another address.
	if own, err := e.n.own(ctx); err == nil && own.Target != nil && own.Target.Cluster == inv.Fleet {
		endpoints = append(endpoints, own.Target.Endpoint, own.Target.Fallback)
	}
	for i, endpoint := range endpoints {
		if endpoint == "" || slices.Contains(endpoints[:i], endpoint) {
			continue
		}
		answer, err := e.redeem(ctx, inv, endpoint)
		if err != nil {
			why, _ := explainFailure(endpoint, "", err)
			failure = cmp.Or(failure, fmt.Errorf("voter at %s: %s", endpoint, why))
		} else if answer.refused == "" {
			return answer, nil
		}
		refusal = cmp.Or(refusal, answer)
	}
	return refusal, failure
}

// redeem sends the secret to endpoint, but only after the machine there has proved a key of the invite.
func (e *invitee) redeem(ctx context.Context, inv *invite.Invite, endpoint string) (*redemption, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	dial, cancelDial := context.WithTimeout(ctx, formation.DialTimeout)
	defer cancelDial()
	s, err := e.n.hub.Dial(dial, endpoint, nil)
	if err != nil {
		return nil, err
	}
	defer s.Close(errReleased)
	if !inv.Pin().Holds(s.Peer()) {
		return nil, errors.New("the machine at that address has a key that is not in the invite")
	}
	request, err := json.Marshal(wire.RedeemRequest{Fleet: inv.Fleet, ID: e.n.id, Secret: inv.Secret[:]})
	if err != nil {
		return nil, err
	}
	reply, err := transport.Call(ctx, s, wire.VerbRedeem, request)
	if err != nil {
		return nil, err
	}
	answer, err := wire.DecodeDocument[wire.RedeemAnswer](reply)
	if err != nil {
		return nil, err
	}
	leader, err := identity.ParsePublicKey(answer.LeaderKey)
	if err != nil {
		return nil, err
	}
	return &redemption{endpoint: endpoint, leader: leader, refused: wire.Printable(answer.Refused)}, nil
}

// join uses the invite that pacectl join has stored. Unless r.Force is set, it waits until this machine has joined.
func (e *invitee) join(ctx context.Context, r wire.ClusterRequest) (wire.ClusterAnswer, error) {
	n := e.n
	inv, err := invite.Load(n.dir.Path())
	if inv == nil {
		return wire.ClusterAnswer{}, cmp.Or(err, errors.New("no invite is stored in "+n.dir.Path()))
	}
	result := make(chan error, 1)
	started := false
	if err := n.ask(ctx, func(now time.Time) {
		if started = inv.Check(n.rec, n.cfg.Settings.FleetID) == nil && !n.rec.Established; started {
			e.start(now, inv, result)
		}
	}); err != nil {
		return wire.ClusterAnswer{}, err
	}
	if started && r.Force {
		return wire.ClusterAnswer{Text: "This machine is joining the fleet. To check, run: pacectl status"}, nil
	}
	if started {
		if err := e.wait(ctx, result); err != nil {
			return wire.ClusterAnswer{}, err
		}
	}
	err = cmp.Or(inv.Check(n.dir.Record(), n.cfg.Settings.FleetID), invite.Remove(n.dir.Path()))
	return wire.ClusterAnswer{Text: n.currentName() + " has joined the fleet."}, err
}

// wait returns nil once this machine is in a fleet, or the error of the first attempt.
func (e *invitee) wait(ctx context.Context, result <-chan error) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	select {
	case err := <-result:
		if err != nil {
			return err
		}
	case <-ctx.Done():
	}
	if e.n.until(ctx, func(own formation.Own) bool { return own.Established }) != nil {
		return wire.NewError(wire.CodeBusy, "this machine has not joined yet and keeps trying",
			"To see why, run: pacectl status")
	}
	return nil
}
