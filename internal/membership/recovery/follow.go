package recovery

import (
	"context"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/formation/enroll"
	"pace-node/internal/identity"
	"pace-node/internal/membership"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// Follow replaces this machine's state with that of the leader that has the key. endpoint may be empty.
// Use it after that machine has recovered the fleet, or to replace a state that a hostile voter has forged.
func Follow(ctx context.Context, m *membership.Manager, keyText, endpoint string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	key, err := identity.ParsePublicKey(keyText)
	if err != nil {
		return "", api.Refuse(err.Error(),
			"To get the key, run on the machine that recovered the fleet: sudo pacectl key")
	}

	status := m.Now()
	fleets := allowedFleets(m, status)
	if err := checkKey(m, status, key, fleets); err != nil {
		return "", err
	}

	session, err := dialLeader(ctx, m, key, endpoint)
	if err != nil {
		return "", err
	}
	hello, _, _ := session.Hello()
	if !slices.Contains(fleets, hello.FleetID) || !m.Pin.Allows(hello.FleetID, key) {
		return "", api.Refuse(
			"that machine is in fleet "+api.Word(hello.FleetID)+", but this one is in "+status.FleetID,
			"To join that fleet with this machine, run: pacectl leave")
	}

	raw, err := fetchRoster(ctx, m, session, hello.FleetID)
	if err != nil {
		return "", err
	}
	roster, err := enroll.CheckRoster(raw, hello.FleetID, m.ID, status.Key)
	if err != nil {
		return "", err
	}
	if err := checkNewer(status, key, roster); err != nil {
		return "", err
	}

	m.Log.Warn("Following the recovered fleet. Its state will replace this machine's copy",
		"event", "recovery-accepted", "key", key.String(), "epoch", roster.Epoch, "revision", roster.Revision)
	status, err = m.Request(ctx, status, formation.Event{
		Trigger: formation.RecoveryFollowed, Roster: raw, From: key, Target: &formation.Target{FleetID: roster.FleetID},
	})
	if err == nil && (status.ApprovedBy != key || status.Replica.Epoch() != roster.Epoch) {
		err = errMoving
	}
	return fmt.Sprintf("This machine now follows %s, in recovery epoch %d of fleet %s. Its old data is in the archive.",
		key, roster.Epoch, roster.FleetID), err
}

// allowedFleets returns this machine's fleet. If it has none, it returns the fleets that it left or was removed from.
func allowedFleets(m *membership.Manager, p *membership.Status) []string {
	if p.InFleet() {
		return []string{p.FleetID}
	}

	rec := m.Dir.Record()
	fleets := slices.Clone(rec.RevokedIn)
	for _, r := range rec.Rejections {
		fleets = append(fleets, r.FleetID)
	}
	return fleets
}

func checkKey(m *membership.Manager, p *membership.Status, key identity.PublicKey, fleets []string) error {
	_, revoked := p.Fleet.Revoked(key)
	switch {
	case p.Moving:
		return errMoving
	case len(fleets) == 0:
		return api.Refuse("this machine is alone, so it has no recovered fleet to follow",
			"It looks for a fleet by itself. To see how far it is, run: pacectl status")
	case key == p.Key:
		return api.Refuse("that is this machine's own key", "Run this command on the other machines.")
	case revoked:
		return api.Refuse("that key belongs to a machine that was removed, so this machine does not trust it. "+
			"A backup from before the removal has the same key, and so does whoever has that machine's disk",
			"Only if you restored it yourself, run pacectl leave --force, and then: "+
				"pacectl recover --follow="+key.String()+" --address=HOST:6674")
	case !slices.ContainsFunc(fleets, func(id string) bool { return m.Pin.Allows(id, key) }):
		m.Metrics.Add(metrics.Formation[formation.CountPinRefusals], 1)
		return api.Refuse("that key is not in --fleet-id",
			"If you trust the key, add it to --fleet-id on this machine: "+key.String())
	}
	return nil
}

// dialLeader opens a new session, because an old one may be dead, or its Hello may be from before the recovery.
func dialLeader(ctx context.Context, m *membership.Manager, key identity.PublicKey,
	endpoint string) (*transport.Session, error) {
	var endpoints []string
	for _, claim := range m.Claims() {
		if claim.Key == key {
			endpoints = append(endpoints, claim.Endpoint)
		}
	}
	if member, ok := m.View().ByKey(key); ok {
		endpoints = append(endpoints, m.EndpointsOf(member)...)
	}
	if endpoint != "" {
		endpoints = []string{endpoint}
	}

	if old := m.Hub.ByKey(key); old != nil {
		old.Close(nil)
	}
	s, err := m.Dial(ctx, key, endpoints)
	switch {
	case api.HasCode(err, wire.CodeRevoked):
		return nil, errRevoked
	case err != nil:
		return nil, api.Refuse("cannot reach the machine with that key: "+err.Error(),
			"Check that it runs, or add its address: pacectl recover --follow="+key.String()+" --address=HOST:6674")
	}
	return s, nil
}

var errRevoked = api.Refuse("that fleet has removed this machine and revoked its key",
	"To join again, stop the node and run: pace-node --reset-identity")

// fetchRoster sends a join request. A leader approves a member at once, and signs the list of voters.
func fetchRoster(ctx context.Context, m *membership.Manager, s *transport.Session, fleetID string) ([]byte, error) {
	var nonce [32]byte
	m.Entropy(nonce[:])
	joiner := enroll.NewJoiner(fleetID, m.ID, m.Key.Public(), m.Now().Endpoints.Fleet, nonce)
	request := joiner.Request(m.Key)

	reply, _, done, err := transport.Subscribe(ctx, s, wire.MethodEnroll, request.Append(nil))
	if api.HasCode(err, wire.CodeNotLeader) {
		return nil, api.Refuse("that machine does not lead the recovered fleet",
			"Use the leader's key. To find the leader, run on that machine: sudo pacectl status")
	}
	if err != nil {
		return nil, api.Busy("the machine with that key did not answer: "+err.Error(), "Run the command again.")
	}
	done()

	answer, err := wire.DecodeEnrollAnswer(reply)
	if err == nil {
		_, err = joiner.VerifyAnswer(answer, s.Peer())
	}
	switch {
	case err != nil:
		return nil, api.Refuse("the machine with that key sent an invalid answer: "+err.Error(),
			"Install the same version on both machines.")
	case answer.Outcome == wire.OutcomeRevoked:
		return nil, errRevoked
	case answer.Outcome != wire.OutcomeApproved:
		return nil, api.Refuse("the recovered state is from before this machine joined",
			"To join again, run: pacectl leave --force")
	}
	return answer.Roster, nil
}

// checkNewer protects this machine's state from an older one.
// The epoch counts the fleet's recoveries. Within one epoch, a learner may always fetch the state again.
// Its copy may be forged, and it has no vote to lose.
func checkNewer(p *membership.Status, key identity.PublicKey, roster wire.Roster) error {
	const discard = "To discard this machine's state, run pacectl leave --force, then repeat this with --address."
	epoch := p.Replica.Epoch()
	revision := p.Fleet.Revision()
	member, _ := p.Fleet.ByKey(key)
	abandoned := member.Role != fleet.RoleVoter && p.Replica.LeaderSilence() >= membership.LeaderLostAfter

	switch {
	case roster.Epoch > epoch, roster.Epoch == epoch && p.Mode != formation.Voter:
		return nil
	case roster.Epoch == epoch && !abandoned:
		return api.Refuse(fmt.Sprintf("both machines are already in recovery epoch %d", epoch), discard)
	case roster.Epoch < epoch || roster.Revision <= revision:
		text := fmt.Sprintf("that machine's state (epoch %d, revision %d) is older than this one's (%d, %d)",
			roster.Epoch, roster.Revision, epoch, revision)
		return api.Refuse(text,
			"On that machine, run sudo pacectl recover --follow=KEY with this machine's key. "+discard)
	}
	return nil
}
