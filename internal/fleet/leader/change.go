package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/identity"
	"pace-node/internal/limit"
	"pace-node/internal/wire"
)

// announceRate limits how often one member changes its own entry. Every change goes to every machine.
var announceRate = limit.Rate{Burst: 16, Every: time.Second}

// Change carries out a change of the fleet, and returns a sentence for the operator. by is the key that asked.
func (t *Term) Change(ctx context.Context, r wire.ChangeRequest, by identity.PublicKey) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, membership.ProposeTimeout)
	defer cancel()
	p, now := t.m.Now(), time.Now().Unix()
	if err := p.RefuseIfPending(); err != nil {
		return "", err
	}
	switch r.Op {
	case "set":
		if err := fleet.CheckSetting(r.Name, r.Value); err != nil {
			return "", err
		}
		_, err := t.m.Propose(ctx, fleet.Set(r.Name, r.Value, by.String(), now))
		return fmt.Sprintf("%s is now %s.", r.Name, cmp.Or(r.Value, "at its default")), err
	case "invite":
		return t.createInvite(ctx, r, by)
	case "use-invite":
		return "", t.useInvite(ctx, r, by)
	case "revoke-invite":
		_, err := t.m.Propose(ctx, fleet.RevokeInvite(r.ID, by.String(), now))
		return "The invite is revoked. Machines that joined with it stay in the fleet.", err
	case "admit-learner":
		return t.changeMember(ctx, fleet.VerbMakeLearner, r, by)
	case "admit":
		if member, _ := p.Fleet.Member(r.ID); member.Role == fleet.RoleLearner && r.Endpoint == "" {
			r.Endpoint = t.m.PromotionEndpoint(member)
		}
		return t.changeMember(ctx, fleet.VerbMakeVoter, r, by)
	case "forget":
		return t.changeMember(ctx, fleet.VerbRemove, r, by)
	case "leave":
		member, ok := p.Fleet.ByKey(by)
		if !ok || r.ID != "" && r.ID != member.ID {
			return "", api.Refuse("only the machine itself can ask to leave",
				"Run pacectl leave on that machine, or remove it for good: pacectl remove "+p.NameOf(r.ID))
		}
		return t.changeMember(ctx, fleet.VerbLeave, wire.ChangeRequest{ID: member.ID}, by)
	case "transfer":
		return "Leadership was handed over.", t.transfer(ctx, r.ID)
	}
	return "", api.Unsupported(r.Op)
}

// changeMember adds, promotes, demotes or removes a machine, by the rules in package fleet.
func (t *Term) changeMember(ctx context.Context, verb fleet.MembershipVerb, r wire.ChangeRequest,
	by identity.PublicKey) (string, error) {
	var key *identity.PublicKey
	if r.Key != "" {
		parsed, err := identity.ParsePublicKey(r.Key)
		if err != nil {
			return "", api.Refuse(err.Error(), "To see a machine's key, run on that machine: pacectl key")
		}
		key = &parsed
	}
	p := t.m.Now()
	d := p.Fleet.Decide(verb, r.ID, key, r.Endpoint, by.String(), time.Now().Unix())
	switch {
	case d.Refused():
		return "", api.Refuse(d.Text, d.Hint)
	case r.ID == t.m.ID && (d.Do == fleet.DoDemote || d.Do == fleet.DoDemoteAndRemove):
		return "", t.stepDown(ctx)
	case d.Commit:
		if _, err := t.m.Propose(ctx, d.Command); err != nil {
			return "", err
		}
	}
	if d.Do != fleet.DoDemoteAndRemove {
		return d.Text, nil
	}
	text := p.NameOf(r.ID) + " is removed, and its key is revoked."
	if verb == fleet.VerbLeave {
		text = p.NameOf(r.ID) + " has left. Its key is not revoked."
	}
	return text, t.awaitRemoval(ctx, r.ID)
}

// awaitRemoval waits until this leader or the next has taken a voter out of raft, and then out of the fleet.
func (t *Term) awaitRemoval(ctx context.Context, id string) error {
	for p := range t.m.Watch(ctx) {
		if _, member := p.Fleet.Member(id); !member {
			return nil
		}
	}
	return api.Busy(fmt.Sprintf("removing %s did not finish within %s; the leader keeps trying",
		t.m.Now().NameOf(id), membership.ProposeTimeout), membership.QuorumHint)
}

// stepDown hands leadership over before this machine loses its vote. It returns the redirect to the new leader.
func (t *Term) stepDown(ctx context.Context) error {
	if err := t.m.HandOver(ctx, ""); err != nil && !errors.Is(err, consensus.ErrNotLeader) {
		return api.Refuse("this machine is the leader, and no other voter took over: "+err.Error(),
			membership.QuorumHint)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*membership.ElectionTime)
	defer cancel()
	_, _ = t.m.Wait(ctx, func(p *membership.Place) bool { return p.Leader.ID != "" && !p.Leads() })
	return t.m.NotLeader()
}

// transfer hands leadership to the voter with the id, or to any voter if id is empty.
func (t *Term) transfer(ctx context.Context, id string) error {
	p := t.m.Now()
	if member, _ := p.Fleet.Member(id); id != "" && member.Role != fleet.RoleVoter {
		return api.Refuse(p.NameOf(id)+" is not a voter", "To list the machines, run: pacectl machines")
	}
	if id == t.m.ID {
		return api.Refuse(p.NameOf(id)+" is already the leader", "To see the leader, run: pacectl status")
	}
	switch err := t.m.HandOver(ctx, id); {
	case errors.Is(err, consensus.ErrNoSuccessor), errors.Is(err, consensus.ErrTimeout):
		return api.Refuse("cannot hand over leadership: "+err.Error(),
			"To see which voters are online, run: pacectl machines")
	case err != nil:
		return t.m.NotLeader()
	}
	return nil
}

// Announce commits what a member says about itself, if the fleet's state says something else.
func (t *Term) Announce(ctx context.Context, id string, a wire.Announce) error {
	if member, _ := t.m.View().Member(id); matches(member, a) {
		return nil
	}
	t.mu.Lock()
	bucket := t.announced[id]
	allowed := bucket.Take(time.Now(), announceRate)
	t.announced[id] = bucket
	t.mu.Unlock()
	if !allowed {
		return api.Busy("this machine announces changes too often", "Try again in a second.")
	}
	_, err := t.m.Propose(ctx, fleet.Announce(id, a))
	return err
}

func matches(m fleet.Member, a wire.Announce) bool {
	return m.Arrived && m.Name == a.Name && maps.Equal(m.Labels, a.Labels) &&
		m.Platform == a.Platform && m.Version == a.Version && m.Format == a.Format &&
		m.Endpoints.Fleet == a.Endpoints.Fleet && (a.Endpoints.Raft == "" || m.Endpoints.Raft == a.Endpoints.Raft)
}
