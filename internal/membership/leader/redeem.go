package leader

// This file lets a new machine use an invite. Any voter checks the invite, and the leader then commits its use.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/enrollment"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/membership"
)

// forwardTimeout limits how long a voter waits for the leader when it forwards a new machine's invite.
// It covers an election, in case the leader has just failed. After that, the new machine can try the next voter.
// It must stay below membership.CallTimeout, which is how long the new machine waits for the answer.
const forwardTimeout = membership.ElectionTime

// Redeem approves a new machine's key before the machine asks to join, in exchange for an invite's secret.
// Any voter accepts the request, and forwards it to the leader.
// If the invite is refused, the answer says why. An error means that a retry may succeed.
func (s *Service) Redeem(ctx context.Context, key identity.PublicKey, r wire.RedeemRequest) (wire.RedeemAnswer, error) {
	status := s.manager.Status()
	answer := wire.RedeemAnswer{LeaderKey: status.Leader.Key.String()}
	switch {
	case r.Fleet != status.FleetID:
		return answer, api.Refuse("that machine has left the fleet", "")
	case len(r.Voters) > 0: // The new machine only asks which of its invite's keys still belong to voters.
		return listNotVoters(status, r.Voters)
	case status.Leader.Key.IsZero():
		return answer, api.Busy("the fleet has no leader", "")
	case status.Mode == formation.Learner:
		answer.Refused = "the invite names a machine that is no longer a voter"
		return answer, nil
	}
	// This is no refusal of the invite, because neither another invite nor an approval would help.
	if revision, revoked := status.Fleet.Revoked(key); revoked {
		return answer, wire.NewError(wire.CodeRevoked, fmt.Sprint(revision), api.ResetHint)
	}

	refused, err := s.tryInvite(ctx, status, key, r)
	if err != nil {
		return answer, err
	}
	answer.Refused = refused
	return answer, nil
}

// tryInvite asks the leader to approve key with the request's invite. refused says why the invite is refused, and is
// "" if the key is approved. An error means that a retry may succeed.
func (s *Service) tryInvite(ctx context.Context, status *membership.Status, key identity.PublicKey,
	r wire.RedeemRequest) (refused string, err error) {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()

	// Anybody can send this request. So try the invite locally, and forward only a genuine one to the leader.
	// Try changes nothing. It uses the leader's clock, because that clock decides whether the invite has expired.
	hash := fleet.InviteHash(r.Secret)
	leaderAhead, _ := status.Replica.ClockOffset()
	leaderNow := time.Now().Add(leaderAhead).Unix()
	payload := fleet.UseInvite{Hash: hash, ID: r.ID, Key: key}
	trial := status.Fleet.Try(fleet.Command{Payload: payload, At: leaderNow}) // A trial needs no author.
	use := api.UseInvite.With(api.InviteUse{Hash: hash, ID: r.ID, Key: key, Format: r.Format})
	if trial.Err != "" && r.ID == key.MachineID() && hasEnded(status.Fleet, hash, leaderNow) {
		_ = s.Ask(ctx, use) // The leader refuses too, and warns. If this fails, the machine's next try repeats it.
	}
	if trial.Changed == 0 {
		// The invite is refused, or this machine is approved already. In the second case, trial.Err is empty.
		return trial.Err, nil
	}
	// The id must be derived from the key, so that a new machine cannot choose its own id.
	if refusal := enrollment.CheckID(r.ID, key); refusal != nil {
		return refusal.Text, nil
	}
	if status.Fleet.IsFull() { // Spend no use on a machine that cannot join.
		return "", enrollment.FleetFullError()
	}

	// Ask sends the request to the leader. A refusal by the leader is final, so it is not returned as an error.
	err = s.Ask(ctx, use)
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Code == wire.CodeRefusedByRule {
		return refusal.Text, nil
	}
	return "", err
}

// listNotVoters tells a new machine which keys in its invite no longer belong to voters.
// The new machine compares the voters' answers, so that it does not join a former voter that still claims to vote.
func listNotVoters(status *membership.Status, keys []string) (answer wire.RedeemAnswer, err error) {
	if _, listed := status.Self(); !listed {
		return answer, api.Busy("that machine does not have the fleet's state yet", "")
	}

	for _, text := range keys {
		if key, err := identity.ParsePublicKey(text); err != nil || !status.Fleet.IsVoterKey(key) {
			answer.NotVoters = append(answer.NotVoters, text)
		}
	}
	return answer, nil
}

// UseInvite commits the use of an invite that a voter has forwarded.
// The leader's clock decides whether the invite has expired.
func (s *Service) UseInvite(ctx context.Context, from api.Sender, r api.InviteUse) (api.Done, error) {
	view := s.manager.View()
	use := fleet.UseInvite{Hash: r.Hash, ID: r.ID, Key: r.Key}
	command := fleet.NewCommand(use, from.Key.String(), time.Now().Unix())
	trial := view.Try(command) // A machine retries for ever, so keep refused commands out of raft's log.
	if trial.Err != "" {
		if hasEnded(view, r.Hash, command.At) {
			s.noteRefusedUse(r)
		}
		return api.Done{}, api.Refuse(trial.Err, trial.Hint)
	}

	spendsUse := trial.Changed != 0
	if spendsUse && r.Format < view.FormatInUse() { // The machine's join request would be refused.
		s.noteRefusedUse(r)
		return api.Done{}, wire.NewError(wire.CodeNewerFormat, "", "")
	}
	return s.commit(ctx, command, "")
}
