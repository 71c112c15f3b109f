package scenarios

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/formation"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// This file has lost voters, restores, recoveries and confirmations, and these rules:
//
//   - A machine enters another recovery only if it ran that recovery, or if an operator has confirmed one.
//   - A machine never replaces its confirmation with an older one, even after its signer was removed.
//   - A removed key gains no machine that knows of its removal, and no restored voter that was not both
//     confirmed and resumed.
//   - Once all faults end, every machine that can be reached ends with the newest confirmed voter.

// recoveryWeights are like weights. A crashed voter returns with the next "start".
var recoveryWeights = map[string]int{
	"start": 24, "crash": 6, "cut": 6, "heal": 10, "approve": 12, "promote": 12, "demote": 3, "remove": 3, "leave": 2,
	"write": 4, "break-disk": 2, "fix-disks": 4, "route": 1, "delay": 4,
	"back-up": 8, "crash-voters": 6, "destroy-voters": 4, "restore": 6, "try-recover": 20, "confirm": 20,
	"replace-colleague": 10, "steal": 8, "resume": 4,
}

// operator is the person who has the signing key and the backups.
type operator struct {
	key     bundletest.Key
	signers signers
	backups []backup
	serial  int64

	// These are by fleet id.
	troubled  map[string]bool // it has lost voters, or was recovered
	confirmed map[string]bool // it has had any confirmation
	// newest lacks a confirmation from before the latest restore or recovery. That machine may have saved it already.
	newest map[string]confirmation

	last    map[identity.PublicKey]recoveryState // of each machine, at the previous check
	resumed sync.Map                             // has the key of each leader that has accepted a resume
}

// recoveryState says whom a machine follows.
type recoveryState struct {
	fleetID  string
	recovery string
	document string // its saved confirmation
	versions int    // of the signer list, in the longest list that its state has ever had

	restored  bool   // it was restored from a backup, and still waits for a confirmation or for the pause to end
	inherited string // the confirmation that was in that backup
}

func (p *player) recoveryStateOf(m *sim.Machine) recoveryState {
	status := m.API().Manager.Status()
	before := p.operator.last[m.Key()]
	_, member := status.Self()
	unpaused := member && !status.Fleet.Bool(fleet.SettingRolloutPaused)

	// A voter may be resumed, and give up its state, between two checks. So its state alone does not tell.
	_, resumed := p.operator.resumed.Load(m.Key())
	confirmed := before.document != before.inherited
	released := confirmed && (resumed || unpaused)

	return recoveryState{
		fleetID:  status.FleetID,
		recovery: status.Replica.RecoveryID(),
		document: status.Confirmation,
		versions: max(before.versions, len(status.Fleet.Signers())),

		restored:  before.restored && !released,
		inherited: before.inherited,
	}
}

type backup struct {
	*sim.Backup
	view *fleet.View
	addr netip.Addr
}

type confirmation struct {
	voter    *sim.Machine
	key      identity.PublicKey // a restore gives the machine another one
	document string
}

func newOperator(t *testing.T) *operator {
	return &operator{
		key:       bundletest.NewKey(t),
		newest:    map[string]confirmation{},
		troubled:  map[string]bool{},
		confirmed: map[string]bool{},
		last:      map[identity.PublicKey]recoveryState{},
	}
}

// drawRecoveries returns a scenario in which most machines first form one fleet.
func drawRecoveries(seed uint64) scenario {
	random := rand.New(rand.NewPCG(seed, 1))
	var actions []string
	for _, action := range slices.Sorted(maps.Keys(recoveryWeights)) {
		actions = append(actions, slices.Repeat([]string{action}, recoveryWeights[action]*(1+random.IntN(3)))...)
	}

	machines := 4 + random.IntN(3)
	sc := scenario{{0, "start", 0, 0}, {2 * time.Second, "auto-approve", 0, 0}}
	for i := 1; i < machines-1; i++ { // The last one joins later, or not at all.
		sc = append(sc, step{2 * time.Second, "start", i, 0})
	}
	sc = append(sc, step{14 * time.Second, "replace-colleague", 0, 0}, step{15 * time.Second, "back-up", 0, 0})

	gap := 5*time.Second + upTo(random, 15*time.Second)
	for at := 16 * time.Second; at < 6*time.Minute; at += upTo(random, gap) {
		sc = append(sc, step{at, actions[random.IntN(len(actions))], random.IntN(machines), random.IntN(machines)})
	}
	return sc
}

func TestRandomRecoveries_Race(t *testing.T) {
	drawWithPool := func(seed uint64) scenario { return withPool(drawRecoveries(seed), seed, "restore") }
	playRandom(t, 2, drawWithPool, "restore")
}

// loseVoters switches off all voters of m's fleet. With destroy, they also lose their disks.
func (p *player) loseVoters(m *sim.Machine, destroy bool) {
	status := m.API().Manager.Status()
	if !status.InFleet() {
		return
	}

	p.operator.troubled[status.FleetID] = true
	for _, voter := range p.membersOf(status.FleetID) {
		if voter.Mode() == formation.Voter {
			voter.Crash()
			if destroy {
				voter.SetDisk(nil)
			}
		}
	}
}

// membersOf returns the running machines that consider themselves part of a fleet, in any of its recoveries.
func (p *player) membersOf(fleetID string) []*sim.Machine {
	return slices.DeleteFunc(p.Running(), func(m *sim.Machine) bool {
		status := m.API().Manager.Status()
		return !status.InFleet() || status.FleetID != fleetID
	})
}

func (p *player) backUp(m *sim.Machine) {
	if leader := p.leaderOf(m); leader != nil && leader.Mode() == formation.Voter {
		p.operator.backups = append(p.operator.backups, backup{leader.Backup(), leader.View(), leader.Addr})
	}
}

// restore wipes m and restores a backup there. If the backup's voter is off, m takes its address.
func (p *player) restore(m *sim.Machine, choice int) {
	if len(p.operator.backups) == 0 || m.DiskBroken() {
		return
	}
	backup := p.operator.backups[choice%len(p.operator.backups)]

	if m.Running() {
		p.operator.troubled[m.API().Manager.Status().FleetID] = true
		m.Crash()
	}
	for _, other := range p.Machines {
		if other.Addr == backup.addr && !other.Running() {
			m.Addr, other.Addr = other.Addr, m.Addr
			p.TCP.Name(hostName(m), m.Addr)
			p.TCP.Name(hostName(other), other.Addr)
		}
	}

	p.Must(m.SetDisk(nil).Restore(backup.Backup))
	p.start(m)
	p.operator.last[m.Key()] = recoveryState{
		fleetID: m.FleetID(), recovery: m.View().Recovery().ID, document: backup.Record.Confirmation,
		restored: true, inherited: backup.Record.Confirmation,
	}
	p.approved[membership{m.FleetID(), m.Key()}] = true
	p.recovered(backup.view, m.View())
	p.operator.troubled[m.FleetID()] = true
	delete(p.operator.newest, m.FleetID())
}

// recover runs pacectl recover, which refuses while m has a leader.
func (p *player) recover(m *sim.Machine) error {
	if m.DiskBroken() { // The recovery would happen at any later time.
		return api.Busy("the disk is broken", "")
	}

	before := m.View()
	if err := m.Recover(); err != nil {
		return err
	}
	p.recovered(before, m.View())
	p.operator.last[m.Key()] = p.recoveryStateOf(m)
	p.operator.troubled[m.FleetID()] = true
	delete(p.operator.newest, m.FleetID())
	return nil
}

// confirm confirms m's key, which works on a voter and on a former voter.
// choice picks the workstation: the operator's or the colleague's, and the error of its clock.
func (p *player) confirm(m *sim.Machine, choice int) {
	const day = 24 * time.Hour
	clockErrors := []time.Duration{0, 0, day, 0, -day, 30 * day}

	operator := p.operator
	fleetID := m.API().Manager.Status().FleetID
	versions := operator.signers.of(fleetID)
	key := operator.key
	if choice%2 == 1 && len(versions) > 0 {
		key = operator.signers.colleagues[len(versions)-1]
	}
	operator.serial = max(operator.serial+1, time.Now().Add(clockErrors[choice%len(clockErrors)]).Unix())
	document := m.Confirmation(key, operator.serial)

	if m.Do(api.ConfirmRecovery.With(api.ConfirmRequest{Signed: document, Signers: versions})) == nil {
		operator.newest[fleetID] = confirmation{m, m.Key(), document}
		operator.confirmed[fleetID] = true
		operator.troubled[fleetID] = true
	}
}

// resume runs pacectl rollout resume.
func (p *player) resume(leader *sim.Machine) {
	key := leader.Key()
	p.send(leader, api.Resume.With(api.ResumeRequest{}), func(uint64) { p.operator.resumed.Store(key, true) })
}

// checkRecoveryStates applies the first three rules.
func (p *player) checkRecoveryStates() {
	for _, m := range p.Running() {
		before := p.operator.last[m.Key()]
		now := p.recoveryStateOf(m)
		p.operator.last[m.Key()] = now
		if before.fleetID != now.fleetID {
			continue
		}

		stays := before.recovery == now.recovery
		p.require(stays || p.operator.confirmed[now.fleetID], m, "follows a recovery that nobody has confirmed")
		if now.document != before.document {
			p.checkNewConfirmation(m, before, now)
		}
	}
}

func (p *player) checkNewConfirmation(m *sim.Machine, before, now recoveryState) {
	signers := &p.operator.signers
	old, _ := signed.ReadConfirmation(before.document)
	saved, _ := signed.ReadConfirmation(now.document)

	// A restored voter knows only the operator's key, whatever its state says.
	known := before.versions
	if before.restored {
		known = 0
	}
	if signers.addedIn(old.Signer) <= known {
		p.require(saved.Serial >= signers.rank(old), m, "has gone back to an older confirmation")
	}

	if signers.chain.Latest().Removes(saved.Signer) {
		removedIn := signers.addedIn(saved.Signer) + 1
		p.require(before.versions < removedIn, m, "obeys a key although it knows of the removal")
		p.require(!now.restored, m, "was restored, and obeys a removed key")
	}
}

// settleRecoveries applies the last rule to each fleet that has lost voters or was recovered.
func (p *player) settleRecoveries() {
	p.endFaults()
	p.watch(2 * time.Minute) // for elections, and for moves that have waited for a disk

	for _, fleetID := range slices.Sorted(maps.Keys(p.operator.troubled)) {
		if voter := p.confirmedVoter(fleetID); voter != nil && p.err == nil {
			p.awaitFollowers(voter)
		}
	}
	p.settlePool(func(fleetID string) *sim.Machine {
		if voter := p.operator.newest[fleetID].voter; voter != nil && voter.Running() && voter.In(fleetID)() {
			return p.leaderOf(voter)
		}
		return p.leaderIn(fleetID)
	})
}

// confirmedVoter returns the machine with the newest confirmed key. If that is of no use any more, the operator first
// confirms another one. It returns nil if nothing is left of the fleet.
func (p *player) confirmedVoter(fleetID string) *sim.Machine {
	newest := p.operator.newest[fleetID]
	if slices.Contains(p.membersOf(fleetID), newest.voter) && newest.voter.Key() == newest.key {
		if p.leaderOf(newest.voter) != nil {
			return newest.voter
		}
	}

	members := p.membersOf(fleetID)
	at := slices.IndexFunc(members, (*sim.Machine).Leads)
	if at < 0 {
		at = slices.IndexFunc(members, func(m *sim.Machine) bool { return p.recover(m) == nil })
	}
	if at < 0 {
		return nil
	}

	p.confirm(members[at], 0)
	p.require(p.operator.newest[fleetID].voter == members[at], members[at], "refuses the newest confirmation")
	return members[at]
}

// awaitFollowers approves join requests, until all reachable machines are with the confirmed voter.
func (p *player) awaitFollowers(voter *sim.Machine) {
	document := p.operator.newest[voter.FleetID()].document
	p.stopOtherRestores(voter, document)
	reachable := p.reachableFrom(p.leaderOf(voter))
	p.Logf("%d machines must end with %s. So far, %d have followed and %d have recovered", len(reachable), voter.Name,
		len(p.Log.Lines("because=epoch-accepted")), len(p.Log.Lines("event=audit", "Audit: recover")))

	for start := time.Now(); p.err == nil; p.watch(5 * time.Second) {
		overdue := time.Since(start) >= healingTime
		leader := p.leaderOf(voter)
		if leader == nil {
			p.require(!overdue, voter, "was confirmed, but has no leader")
			continue
		}

		for _, m := range reachable {
			p.approve(leader, m)
			p.makeRoom(leader, m)
		}
		at := slices.IndexFunc(reachable, func(m *sim.Machine) bool { return !p.isWith(leader, m, document) })
		if at < 0 {
			return
		}
		p.require(!overdue, reachable[at], "does not end with the confirmed voter "+voter.Name)
	}
}

// stopOtherRestores switches off the restored voters that may not obey a confirmation, as the operator is told to.
func (p *player) stopOtherRestores(voter *sim.Machine, document string) {
	for _, m := range p.membersOf(voter.FleetID()) {
		if p.mayRefuse(m, document) && m.API().Manager.Status().Replica.RecoveryID() != voter.View().Recovery().ID {
			m.Crash()
		}
	}
}

// mayRefuse reports whether m is a restored voter, and the confirmation is a colleague's, or has a doubtful date.
func (p *player) mayRefuse(m *sim.Machine, document string) bool {
	c, _ := signed.ReadConfirmation(document)
	status := m.API().Manager.Status()
	mustObey := c.Signer == p.operator.key.Public.Fingerprint() &&
		c.Serial > status.RestoredAt && c.Serial <= time.Now().Unix()
	return status.RestoredAt != 0 && !mustObey && status.Confirmation != document
}

// makeRoom raises the limit of the waiting list, if m has given up its voters and asks for that.
// The action "write" may have set the limit to one, and a wiped machine's request keeps its place for ten minutes.
func (p *player) makeRoom(leader, m *sim.Machine) {
	const room = 64
	asks := m.API().Manager.Status().Unapproved && m.Reports("recovery-unfinished", fleet.SettingPerSource)()
	if asks && leader.Written() != room {
		p.background(func() { leader.Write(room) })
	}
}

// reachableFrom returns the machines that a leader can dial, and those that dial one of them as their voter.
func (p *player) reachableFrom(leader *sim.Machine) (reachable []*sim.Machine) {
	if leader == nil {
		return nil
	}

	status := leader.API().Manager.Status()
	members := p.membersOf(status.FleetID)
	for _, m := range members {
		listed := leader.Lists(m)() && leader.Entry(m).Endpoints.Fleet == m.Endpoint()
		if m == leader || listed || slices.Contains(status.FormerAddresses, m.Endpoint()) {
			reachable = append(reachable, m)
		}
	}

	for _, m := range members {
		own := m.API().Manager.Status()
		dials := func(other *sim.Machine) bool {
			return !own.Unapproved && slices.ContainsFunc(own.OtherVoters(), func(v fleet.Member) bool {
				return v.Key == other.Key() && v.Endpoints.Fleet == other.Endpoint()
			})
		}
		if !slices.Contains(reachable, m) && slices.ContainsFunc(reachable, dials) {
			reachable = append(reachable, m)
		}
	}
	return reachable
}

// isWith reports whether m has saved the confirmation and obeyed it. A revoked machine only gives up its voters.
func (p *player) isWith(leader, m *sim.Machine, document string) bool {
	status := m.API().Manager.Status()
	switch {
	case !status.InFleet() || status.FleetID != leader.FleetID(): // It has heard of its removal meanwhile.
		return true
	case status.Confirmation != document && !p.mayRefuse(m, document):
		return false
	case leader.Revokes(m)():
		return status.Unapproved
	}
	return status.VoterToFollow == nil && (m.Follows(leader)() || m.VotesWith(leader)())
}
