package leader

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/identity"
	"pace-node/internal/join/formation"
	"pace-node/internal/join/invite"
	"pace-node/internal/wire"
)

// forwardTimeout limits a voter's wait for the leader, so that the new machine can try the next voter.
const forwardTimeout = 4 * time.Second

// createInvite records a new invite and returns it. pacectl adds the signing key.
func (t *Term) createInvite(ctx context.Context, r wire.ChangeRequest, by identity.PublicKey) (string, error) {
	p, now := t.m.Now(), time.Now().Unix()
	inv := invite.Invite{Fleet: p.FleetID}
	t.m.Entropy(inv.Secret[:])
	inv.Voters = t.inviteVoters(p)
	if len(inv.Voters) == 0 {
		return "", api.Refuse("cannot create an invite: no voter has a network address", "pacectl doctor")
	}
	record := fleet.Invite{Hash: fleet.InviteHash(inv.Secret[:]), Expires: now + r.Seconds, Uses: r.Uses}
	_, err := t.m.Propose(ctx, fleet.CreateInvite(record, by.String(), now))
	return inv.Encode(), err
}

// inviteVoters lists the leader, then the other voters. The leader is listed at several addresses if it has them,
// because nobody knows which network the new machine is in.
func (t *Term) inviteVoters(p *membership.Place) (voters []invite.Voter) {
	const maxOwnAddresses = 3
	for _, endpoint := range t.m.OwnEndpoints(p, maxOwnAddresses) {
		voters = append(voters, invite.Voter{Key: p.Key, Endpoint: endpoint})
	}
	for _, voter := range p.OtherVoters() {
		if wire.ValidEndpoint(voter.Endpoints.Fleet) && len(voters) < invite.MaxVoters {
			voters = append(voters, invite.Voter{Key: voter.Key, Endpoint: voter.Endpoints.Fleet})
		}
	}
	return voters
}

// Redeem approves a key in advance, in exchange for an invite's secret. Any voter can do that, through the leader.
// An error means that a retry may succeed.
func (s *Service) Redeem(ctx context.Context, key identity.PublicKey, r wire.RedeemRequest) (wire.RedeemAnswer, error) {
	p := s.m.Now()
	answer := wire.RedeemAnswer{LeaderKey: p.Leader.Key.String()}
	switch {
	case r.Fleet != p.FleetID:
		return answer, api.Refuse("that machine has left the fleet", "")
	case p.Leader.Key.IsZero():
		return answer, api.Busy("the fleet has no leader", "")
	case p.Mode == formation.Learner:
		answer.Refused = "the invite names a machine that is no longer a voter"
		return answer, nil
	}
	// Anybody can send this request. Only one that spends a use may reach the leader and its disk.
	hash := fleet.InviteHash(r.Secret)
	if trial := p.Fleet.Try(fleet.UseInvite(hash, r.ID, key, "", time.Now().Unix())); trial.Changed == 0 {
		answer.Refused = trial.Err
		return answer, nil
	}
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	err := s.Ask(ctx, wire.ChangeRequest{Op: "use-invite", ID: r.ID, Key: key.String(), Value: hash})
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Code == wire.CodeRefusedByRule {
		answer.Refused, err = refusal.Text, nil
	}
	return answer, err
}

// useInvite commits a use that a voter has forwarded. The leader's clock decides whether the invite has expired.
func (t *Term) useInvite(ctx context.Context, r wire.ChangeRequest, by identity.PublicKey) error {
	key, err := identity.ParsePublicKey(r.Key)
	if err == nil {
		_, err = t.m.Propose(ctx, fleet.UseInvite(r.Value, r.ID, key, by.String(), time.Now().Unix()))
	}
	return err
}
