package leader

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/membership"
	"pace-node/internal/util/limit"
)

// announceRate limits how often one member changes its own entry. Every change goes to every machine.
var announceRate = limit.Rate{Burst: 16, Every: time.Second}

// change runs do if this machine is the leader, and otherwise returns a redirect to the leader.
// do gets the Term, which is this machine's current period of leadership. It has ProposeTimeout to finish, and returns
// a sentence for the operator.
func (s *Service) change(ctx context.Context, do func(context.Context, *Term) (string, error)) (api.Done, error) {
	term, err := s.Term(ctx)
	if err != nil {
		return api.Done{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, membership.ProposeTimeout)
	defer cancel()
	return s.done(do(ctx, term))
}

// commit commits one command to the fleet's state. Like change, it works only on the leader.
// text is the sentence for the operator.
func (s *Service) commit(ctx context.Context, command fleet.Command, text string) (api.Done, error) {
	if _, err := s.manager.Propose(ctx, command); err != nil {
		return api.Done{}, err
	}
	return s.done(text, nil)
}

func (s *Service) done(text string, err error) (api.Done, error) {
	if err != nil {
		return api.Done{}, err
	}
	return api.Done{V: api.DocumentVersion, Text: text, Revision: s.manager.View().Revision()}, nil
}

// Set changes a setting of the fleet.
func (s *Service) Set(ctx context.Context, from api.Sender, r api.SetRequest) (api.Done, error) {
	if err := fleet.CheckSetting(r.Name, r.Value); err != nil {
		return api.Done{}, err
	}

	v := s.manager.View()
	endsPause := r.Name == fleet.SettingRolloutPaused && r.Value != "true" && v.Bool(r.Name)
	if endsPause {
		if err := s.rollout.CheckResume(v); err != nil {
			return api.Done{}, err
		}
	}

	text := fmt.Sprintf("%s is now %s.", r.Name, cmp.Or(r.Value, "at its default"))
	set := fleet.Set{Name: r.Name, Value: r.Value}
	return s.commit(ctx, fleet.NewCommand(set, from.Key.String(), time.Now().Unix()), text)
}

// MakeLearner approves a new machine in advance, or demotes a voter.
func (s *Service) MakeLearner(ctx context.Context, from api.Sender, r api.LearnerRequest) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		return t.changeMember(ctx, fleet.RequestMakeLearner, subject{ID: r.ID, Key: r.Key}, from.Key)
	})
}

// Promote makes a learner a voter, or approves a new voter in advance.
func (s *Service) Promote(ctx context.Context, from api.Sender, r api.PromoteRequest) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		if member, _ := t.manager.View().Member(r.ID); member.Role == fleet.RoleLearner {
			r.Endpoint = cmp.Or(r.Endpoint, t.manager.PromotionEndpoint(member))
			return t.promoteLearner(ctx, member, subject(r), from.Key)
		}
		return t.changeMember(ctx, fleet.RequestMakeVoter, subject(r), from.Key)
	})
}

// Demote makes a voter a learner.
func (s *Service) Demote(ctx context.Context, from api.Sender, r api.MachineRef) (api.Done, error) {
	return s.MakeLearner(ctx, from, api.LearnerRequest{ID: r.ID})
}

// Remove removes a member and revokes its key.
func (s *Service) Remove(ctx context.Context, from api.Sender, r api.MachineRef) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		return t.changeMember(ctx, fleet.RequestRemove, subject{ID: r.ID}, from.Key)
	})
}

// RemoveLearners removes learners in one commit, because every machine saves its state after each such commit.
func (s *Service) RemoveLearners(ctx context.Context, from api.Sender, r api.MachineRefs) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		v := t.manager.View()
		var lines []string
		for _, id := range r.IDs {
			m, _ := v.Member(id) // The command is refused if a machine has left meanwhile.
			lines = append(lines, v.NameOf(id)+" is removed, and its key is revoked: "+m.Key.String())
		}

		_, err := t.manager.Propose(ctx, fleet.NewCommand(v.Removal(r.IDs...), from.Key.String(), time.Now().Unix()))
		if err != nil {
			return "", err
		}
		return strings.Join(lines, "\n"), nil
	})
}

// Withdraw takes the sender out of the fleet, without revoking its key. A machine sends it when it leaves.
func (s *Service) Withdraw(ctx context.Context, from api.Sender, _ api.None) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		member, ok := t.manager.View().ByKey(from.Key)
		if !ok {
			return "", wire.NewError(wire.CodeNotMember, "", "")
		}
		return t.changeMember(ctx, fleet.RequestLeave, subject{ID: member.ID}, from.Key)
	})
}

// HandOver makes another voter the leader.
func (s *Service) HandOver(ctx context.Context, _ api.Sender, r api.MachineRef) (api.Done, error) {
	return s.change(ctx, func(ctx context.Context, t *Term) (string, error) {
		if err := t.transfer(ctx, r.ID); err != nil {
			return "", err
		}
		return "Leadership was handed over.", nil
	})
}

// subject is the machine that changeMember acts on. Only ID is required. Endpoint is for its consensus port.
// The fields match those of api.PromoteRequest, so that Promote can convert its request.
type subject struct{ ID, Key, Endpoint string }

// changeMember adds, promotes, demotes or removes a machine, by the rules in package fleet. by is the key of the
// machine that has sent the request. It returns a sentence for the operator.
func (t *Term) changeMember(ctx context.Context, request fleet.MembershipRequest, r subject,
	by identity.PublicKey) (string, error) {
	var key *identity.PublicKey
	if r.Key != "" {
		parsed, err := identity.ParsePublicKey(r.Key)
		if err != nil {
			return "", api.Refuse(err.Error(), "To see a machine's key, run on that machine: sudo pacectl key")
		}
		key = &parsed
	}

	status := t.manager.Status()
	decision := status.Fleet.Decide(request, r.ID, key, r.Endpoint)
	losesVote := endsVote(decision)

	var warning string
	var err error
	if losesVote {
		warning, err = t.takeVote(ctx, request, r.ID, by)
	} else {
		err = t.carryOut(ctx, decision, by)
	}
	if err != nil {
		return "", err
	}

	// An invite lists the voters through which a new machine may join. So warn about the invites that list this voter.
	// Skip that after "pacectl leave", because the answer then goes to the machine that leaves, and not to an operator.
	if losesVote && request != fleet.RequestLeave {
		warning += inviteWarning(status.Fleet, r.ID)
	}
	if decision.Do != fleet.DoDemoteAndRemove {
		return decision.Text + warning, nil
	}

	// So far, the voter is only being demoted. The leader removes it in the background, so wait for that.
	if err := t.awaitRemoval(ctx, r.ID); err != nil {
		return "", err
	}

	text := status.NameOf(r.ID) + " is removed, and its key is revoked."
	if request == fleet.RequestLeave {
		text = status.NameOf(r.ID) + " has left. Its key is not revoked."
	}
	return text + warning, nil
}

// carryOut returns a decision's refusal, or commits its command, if it has one.
func (t *Term) carryOut(ctx context.Context, decision fleet.Decision, by identity.PublicKey) error {
	if decision.Refused() {
		return api.Refuse(decision.Text, decision.Hint)
	}
	if decision.Payload == nil {
		return nil
	}
	_, err := t.manager.Propose(ctx, fleet.NewCommand(decision.Payload, by.String(), time.Now().Unix()))
	return err
}

// prepareDemotion copies to the leader the secrets that only other voters hold, so that the demotion loses none.
// It only logs a failure, because a dead or hostile voter must not be able to block its own demotion.
func (t *Term) prepareDemotion(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, membership.CallTimeout)
	defer cancel()

	if err := t.rollout.RepairSecrets(ctx); err != nil {
		t.manager.Env.Log.Warn("The leader lacks a secret: " + err.Error())
	}
}

// awaitRemoval waits until this leader or the next has taken a voter out of raft, and then out of the fleet.
func (t *Term) awaitRemoval(ctx context.Context, id string) error {
	for status := range t.manager.Watch(ctx) {
		if _, member := status.Fleet.Member(id); !member {
			return nil
		}
	}
	return api.Busy(fmt.Sprintf("removing %s did not finish within %s; the leader keeps trying",
		t.manager.Status().NameOf(id), membership.ProposeTimeout), membership.QuorumHint)
}

// stepDown hands leadership over before this machine loses its vote. It returns the redirect to the new leader.
func (t *Term) stepDown(ctx context.Context) error {
	if err := t.manager.HandOverToAny(ctx); err != nil && !errors.Is(err, consensus.ErrNotLeader) {
		return api.Refuse("this machine is the leader, and no other voter took over: "+err.Error(),
			membership.QuorumHint)
	}

	ctx, cancel := context.WithTimeout(ctx, 2*membership.ElectionTime)
	defer cancel()
	anotherLeads := func(status *membership.Status) bool { return status.Leader.ID != "" && !status.Leads() }
	_, _ = t.manager.Wait(ctx, anotherLeads) // After a timeout, the redirect names no leader.
	return t.manager.NotLeader()
}

// transfer hands leadership to the voter with the id, or to any voter if id is empty.
func (t *Term) transfer(ctx context.Context, id string) error {
	status := t.manager.Status()
	member, _ := status.Fleet.Member(id)
	if id != "" && member.Role != fleet.RoleVoter {
		return api.Refuse(status.NameOf(id)+" is not a voter", "To list the machines, run: pacectl machines")
	}
	if id == t.manager.Env.ID {
		return api.Refuse(status.NameOf(id)+" is already the leader", "To see the leader, run: pacectl status")
	}
	if err := t.checkNearEnoughToLead(ctx, id); err != nil {
		return err
	}

	err := t.manager.HandOver(ctx, id)
	switch {
	case errors.Is(err, consensus.ErrNoSuccessor), errors.Is(err, consensus.ErrTimeout):
		return api.Refuse("cannot hand over leadership: "+err.Error(),
			"To see which voters are online, run: pacectl machines")
	case err != nil: // This machine has lost the leadership meanwhile, or is stopping.
		return t.manager.NotLeader()
	}
	return nil
}

// Announce commits what a member says about itself, such as its name, version and addresses. It does nothing if the
// fleet's state already says the same.
func (t *Term) Announce(ctx context.Context, id string, a wire.Announce) error {
	view := t.manager.View()
	member, _ := view.Member(id)
	announce := fleet.AnnounceOf(id, a)

	// Without a recovery, the state lists all certificates, so ignore what the machine reports.
	announce.ForgottenCertificate = view.Recovered() && a.Agent.Certified && !member.Provision.Certificate.Exists()
	if isAnnounced(member, announce) {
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

	_, err := t.manager.Propose(ctx, fleet.Command{Payload: announce})
	return err
}

// isAnnounced reports whether the member's entry already says what the announcement says.
func isAnnounced(m fleet.Member, a fleet.Announce) bool {
	if m.Awaited {
		return false // The first announcement is always committed, because it shows that the machine has arrived.
	}

	sameDescription := m.Name == a.Name && bytes.Equal(m.Details.Encode(), a.Details)
	samePlatform := m.Platform == a.Platform && m.Distribution == a.Distribution
	sameBuild := m.Version == a.Version && m.Format == a.Format
	// An announcement without a consensus endpoint does not count as a change of that endpoint.
	sameRaft := a.Endpoints.Raft == "" || m.Endpoints.Raft == a.Endpoints.Raft
	sameEndpoints := sameRaft && m.Endpoints.Fleet == a.Endpoints.Fleet
	sameMachine := sameDescription && samePlatform && sameBuild
	return sameMachine && sameEndpoints && m.ForgottenCertificate == a.ForgottenCertificate
}
