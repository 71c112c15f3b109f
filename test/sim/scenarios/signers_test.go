package scenarios

import (
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/statedir"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// This file gives one fleet two signers: the operator, and a colleague who is replaced from time to time. A former
// colleague keeps her key, and attacks with the disk of any member. The rules are in checkRecoveryStates.

const year = 365 * 24 * 60 * 60 // seconds

// signers is the fleet's signer list. Version n adds colleagues[n-1], and removes the colleague before.
type signers struct {
	chain      signed.Chain
	colleagues []bundletest.Key
}

// of returns the versions of a fleet's list. Only one fleet has any.
func (s *signers) of(fleetID string) []string {
	if s.chain.Latest().Fleet != fleetID {
		return nil
	}
	return s.chain.Signed()
}

// addedIn returns the number of the version that added a colleague, or 0 for any other key.
func (s *signers) addedIn(fingerprint string) int {
	isKey := func(key bundletest.Key) bool { return key.Public.Fingerprint() == fingerprint }
	return slices.IndexFunc(s.colleagues, isKey) + 1
}

// rank returns the serial that a confirmation must at least count for, on a machine that knows its signer.
func (s *signers) rank(c signed.Confirmation) int64 {
	if removedAt, removed := s.chain.Latest().Removed[c.Signer]; removed {
		return min(c.Serial, removedAt+year)
	}
	return c.Serial
}

// replaceColleague is pacectl trust --fleet. It adds a new key, and removes the colleague's, if there is one.
func (p *player) replaceColleague(leader *sim.Machine) {
	signers := &p.operator.signers
	if len(signers.chain) > 0 && signers.of(leader.FleetID()) == nil {
		return
	}

	removed := map[string]int64{}
	if count := len(signers.colleagues); count > 0 {
		removed[signers.colleagues[count-1].Public.Fingerprint()] = time.Now().Unix()
	}
	key := bundletest.NewKey(p.T)
	added := []signed.Key{p.operator.key.Public, key.Public}
	chain, err := signers.chain.Sign(leader.FleetID(), added, removed, p.operator.key.Signer)
	p.Must(err)

	signers.chain = chain
	signers.colleagues = append(signers.colleagues, key)
	if saved, _ := signed.ReadConfirmation(p.operator.newest[leader.FleetID()].document); removed[saved.Signer] != 0 {
		delete(p.operator.newest, leader.FleetID()) // A machine that is off would refuse it.
	}
	p.sendSigners(leader)
}

// sendSigners gives a leader the versions that its state lacks.
func (p *player) sendSigners(leader *sim.Machine) {
	versions := p.operator.signers.of(leader.FleetID())
	missing := versions[min(len(leader.View().Signers()), len(versions)):]
	p.background(func() {
		for _, version := range missing {
			leader.Do(api.AddSigners.With(api.SignersRequest{Signed: version, Restore: true}))
		}
	})
}

// steal lets a former colleague confirm m, and show that to all that m reaches. Her list is from before her removal.
func (p *player) steal(m *sim.Machine, choice int) {
	operator := p.operator
	status := m.API().Manager.Status()
	versions := operator.signers.of(status.FleetID)
	if len(versions) < 2 || !status.InFleet() {
		return
	}
	_ = p.recover(m)

	version := 1 + choice%(len(versions)-1)
	serial := max(operator.serial+1, time.Now().Unix())
	if choice%4 == 3 {
		serial = signed.MaxConfirmationSerial
	}
	document := m.Confirmation(operator.signers.colleagues[version-1], serial)
	err := m.API().Manager.SaveSuccession(func(saved *statedir.Succession) error {
		saved.Confirmation = document
		saved.Signers = versions[:version]
		saved.VoterToFollow = nil
		return nil
	})
	if err != nil {
		return
	}
	operator.last[m.Key()] = p.recoveryStateOf(m)

	// Machines that have missed her removal obey her, so the operator must confirm again.
	stolen, _ := signed.ReadConfirmation(document)
	operator.serial = max(operator.serial, operator.signers.rank(stolen))
	operator.confirmed[status.FleetID] = true
	operator.troubled[status.FleetID] = true
	delete(operator.newest, status.FleetID)
}
