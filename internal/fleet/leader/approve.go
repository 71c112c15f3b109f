package leader

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/identity"
	"pace-node/internal/join/enroll"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

// This file has an operator's decisions on join requests. joins.go answers the machines that ask.

const settlePoll = 100 * time.Millisecond

var decisionNames = map[enroll.Decision]string{
	enroll.Waiting: api.DecisionWaiting, enroll.ApprovedManually: api.DecisionApproved,
	enroll.ApprovedAuto: api.DecisionAuto, enroll.Rejected: api.DecisionRejected,
}

// List returns the join requests, and the state of auto-approve.
func (j *Joins) List() api.EnrollList {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	out := api.EnrollList{
		V: api.DocumentVersion, FleetID: j.m.Now().FleetID, Full: j.list.Full(), Rows: []api.JoinRequest{},
	}
	if left, since, open := j.list.AutoApprove(now); open {
		out.Window = api.AutoApprove{Armed: true, LeftMS: left.Milliseconds(), ArmedAt: since.Unix()}
	}
	for _, r := range j.list.Rows(now) {
		row := api.JoinRequest{
			Decision: decisionNames[r.Decision], ID: r.ID, Key: r.Key.String(),
			Name: r.Name, Platform: r.Platform, Version: r.Version, Endpoint: r.Endpoint, Source: r.Source.String(),
			AgeMS: r.Age.Milliseconds(), HeardMS: r.Heard.Milliseconds(), Attempts: uint64(r.Attempts),
			AddressDiffers: r.EndpointDiffers, KeyConflict: r.ConflictRow || r.ConflictMember,
			KeyRejected: r.KeyRejected,
		}
		if r.NameOf != "" {
			row.NameOf = &api.NameClash{ID: r.NameOf, HeardMS: api.MillisecondsSince(r.NameHeard)}
		}
		if !r.AutoSince.IsZero() {
			row.ArmedAt = r.AutoSince.Unix()
		}
		out.Rows = append(out.Rows, row)
	}
	return out
}

// Decide carries out an operator's decision, and returns a sentence for the operator. by is the key that asked.
func (j *Joins) Decide(ctx context.Context, c wire.EnrollControl, by identity.PublicKey) (text string, err error) {
	// An approval right after the start could split machines that started together into two fleets.
	for c.Op == wire.ControlApprove && j.term.finder.Settling() {
		if !limit.Sleep(ctx, settlePoll) {
			return "", api.Busy("this machine has just started and is still looking for a fleet; nothing was approved",
				"Try again in a few seconds.")
		}
	}
	if err := j.refusal(); err != nil {
		return "", err
	}
	switch c.Op {
	case wire.ControlApprove:
		return j.approve(ctx, c.ID, c.Key)
	case wire.ControlReject:
		return j.reject(ctx, c.ID, c.Key, by)
	case wire.ControlWindow:
		return j.startAutoApprove(ctx, c.Seconds, by)
	case wire.ControlWindowOff:
		j.update(j.list.StopAutoApprove)
		j.term.audit(ctx, "window", "", "off", by)
		return "Auto-approve is off.", nil
	case wire.ControlClear:
		j.update(func(now time.Time) {
			j.endAll(nil)
			text = api.Plural(j.list.Clear(), "join request was", "join requests were")
		})
		return text + " cleared. Machines that are still running will ask again.", nil
	}
	return "", api.Unsupported(fmt.Sprint(c.Op))
}

// refusal returns why this machine cannot decide on join requests, or nil.
func (j *Joins) refusal() error {
	p := j.m.Now()
	if merge := p.Fleet.Merging(); merge != nil {
		return api.Refuse("this fleet is merging into "+api.ShortID(merge.Survivor)+", so it cannot approve machines",
			"Run this on that fleet's leader, at "+api.Word(merge.LeaderEndpoint))
	}
	if j.term.ctx.Err() != nil {
		return j.m.NotLeader()
	}
	return p.RefuseIfPending()
}

// decide changes the list, and returns the rows that the change names.
func (j *Joins) decide(change func(now time.Time) ([]enroll.RowID, error)) (rows []enroll.Row, err error) {
	j.update(func(now time.Time) {
		if err = j.refusal(); err != nil {
			return
		}
		ids, refused := change(now)
		if refused != nil {
			err = api.Refuse(refused.Error(), "To see the join requests, run: pacectl approve --list")
		}
		rows = slices.DeleteFunc(j.list.Rows(now), func(r enroll.Row) bool { return !slices.Contains(ids, r.RowID()) })
	})
	return rows, err
}

func (j *Joins) approve(ctx context.Context, id string, key identity.PublicKey) (string, error) {
	if _, revoked := j.m.View().Revoked(key); revoked {
		return "", api.Refuse("the key of "+api.Word(id)+" is revoked and cannot join again", api.ResetHint)
	}
	rows, err := j.decide(func(now time.Time) ([]enroll.RowID, error) {
		row, err := j.list.Approve(now, id, key)
		return []enroll.RowID{row}, err
	})
	if err == nil {
		err = j.addMembers(ctx, rows, false)
	}
	return j.m.Now().NameOf(id) + " has joined.", err
}

func (j *Joins) reject(ctx context.Context, id string, only, by identity.PublicKey) (string, error) {
	var key *identity.PublicKey
	if !only.IsZero() {
		key = &only
	}
	rows, err := j.decide(func(now time.Time) ([]enroll.RowID, error) {
		rejected, err := j.list.Reject(now, id, key)
		for _, row := range rejected {
			j.end(row, ending{outcome: wire.OutcomeRejected})
		}
		return rejected, err
	})
	name := id
	for _, row := range rows {
		name = cmp.Or(row.Name, id)
		j.term.audit(ctx, "reject", row.ID, row.Key.String(), by)
	}
	return api.Word(name) + " is rejected. It can ask again in an hour.", err
}

// startAutoApprove first marks the fleet as established, so that this machine does not ask to join another one.
func (j *Joins) startAutoApprove(ctx context.Context, seconds uint64, by identity.PublicKey) (string, error) {
	d, err := enroll.AutoApproveDuration(seconds)
	if err != nil {
		return "", api.Refuse(err.Error(), "For example: pacectl approve --all-for=15m")
	}
	establish := fleet.MarkEstablished("window of "+d.String(), by.String(), time.Now().Unix())
	if _, err := j.m.Propose(ctx, establish); err != nil {
		return "", err
	}
	rows, err := j.decide(func(now time.Time) ([]enroll.RowID, error) { return j.list.StartAutoApprove(now, d) })
	if err != nil {
		return "", err
	}
	time.AfterFunc(d, j.m.Refresh) // clears the notice on time
	j.m.Log.Warn("Auto-approving joins for "+api.Span(d)+". To stop, run: pacectl approve --all-for=off",
		"event", "auto-approve", "for", d)
	joined := api.Plural(len(rows), "waiting machine has", "waiting machines have")
	return fmt.Sprintf("Joins are auto-approved for %s. %s joined.", api.Span(d), joined), j.addMembers(ctx, rows, true)
}
