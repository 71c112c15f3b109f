package scenarios

import (
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/membership/invite"
	"pace-node/test/sim"
)

// This file has the rules of pools:
//
//   - A machine that joins with the image has the one entry of its name. Only an approval gives it another.
//   - An entry that gets a new key keeps its labels.
//   - An entry gets no new key while it votes, or while the leader can reach its machine.
//   - Once all faults end, a re-imaged machine is back. A person does only what a status advises.

// reconnectTime is how long a machine may take to connect to its leader, once nothing separates the two.
const reconnectTime = 30 * time.Second

// poolKeys is what the checker knows about the disks of pools.
type poolKeys struct {
	invited     map[membership]string       // the id that the image's invite gives the key
	demoted     map[membership]bool         // a command may have taken its vote
	toldToLeave map[identity.PublicKey]bool // which also gives up an invite
	wasListed   map[identity.PublicKey]bool // by the invite's fleet
	replaced    map[identity.PublicKey]bool // its entry has got a new key
	lastFleet   map[*sim.Machine]position   // the latest that it has shared with others
}

func newPoolKeys() poolKeys {
	return poolKeys{
		invited: map[membership]string{}, demoted: map[membership]bool{}, toldToLeave: map[identity.PublicKey]bool{},
		wasListed: map[identity.PublicKey]bool{}, replaced: map[identity.PublicKey]bool{},
		lastFleet: map[*sim.Machine]position{},
	}
}

// notePoolKeys is for each new state v of m.
func (k *poolKeys) notePoolKeys(m *sim.Machine, v *fleet.View) {
	if v.Len() > 1 {
		k.lastFleet[m] = startOf(v)
	}
	for member := range k.invited {
		if _, listed := v.ByKey(member.key); listed && v.FleetID() == member.fleetID {
			k.wasListed[member.key] = true
		}
		if v.ReplacedIn(member.key) != "" {
			k.replaced[member.key] = true
		}
	}
}

// link is a pair of running nodes.
type link [2]sim.Node

// checkLinks notes since when each pair of machines could have talked.
func (p *player) checkLinks() {
	linked := map[link]time.Time{}
	for _, a := range p.Running() {
		for _, b := range p.Running() {
			if a.HasAddress() && b.HasAddress() && !p.isCut(a, b) {
				pair := link{a.Node, b.Node}
				if linked[pair] = p.linkedSince[pair]; linked[pair].IsZero() {
					linked[pair] = time.Now()
				}
			}
		}
	}
	p.linkedSince = linked
}

func (p *player) isCut(a, b *sim.Machine) bool { return p.cut != nil && p.cut(a.Addr, b.Addr) }

// holderOf returns the machine whose disk has this key, or nil.
func (p *player) holderOf(key identity.PublicKey) *sim.Machine {
	for _, m := range p.Machines {
		if m.Node != (sim.Node{}) && m.Key() == key {
			return m
		}
	}
	return nil
}

// checkPool applies the first three rules to each leader's state.
func (p *player) checkPool() {
	for _, leader := range p.Running() {
		if !leader.Leads() {
			continue
		}
		v := leader.View()
		before := p.led[startOf(v)]
		if before != nil && before.Revision() >= v.Revision() {
			continue
		}
		p.led[startOf(v)] = v

		for entry := range v.Members() {
			p.checkEntry(leader, v, entry)
			if before == nil {
				continue
			}
			if old, ok := before.Member(entry.ID); ok && old.Key != entry.Key && v.ReplacedIn(old.Key) == old.ID {
				p.checkNewKey(leader, v, old, entry)
			}
		}
	}
	p.checkLinks()
}

func (p *player) checkEntry(leader *sim.Machine, v *fleet.View, entry fleet.Member) {
	member := membership{v.FleetID(), entry.Key}
	id, isInvited := p.invited[member]
	if !isInvited || entry.ID == id {
		return
	}
	// A machine that has left, or that a recovery has lost, asks like any other.
	mayAsk := p.toldToLeave[entry.Key] || p.leaving[member] || v.Recovered()
	p.require(mayAsk, leader, "lists "+entry.Name+" beside its entry in the pool")
}

func (p *player) checkNewKey(leader *sim.Machine, v *fleet.View, old, entry fleet.Member) {
	p.pool.seen["new keys"]++
	hasVoted := old.Role == fleet.RoleVoter && !p.toldToStopVoting(v, old)
	p.require(!hasVoted, leader, "gave the voter "+old.Name+" a new key")
	hasItsLabels := entry.Labels["rack"] != "" || old.Labels["rack"] == ""
	p.require(hasItsLabels && entry.Labels["role"] != "", leader, "has lost the labels of "+old.Name)

	holder := p.holderOf(old.Key)
	if holder == nil || !p.lastFleet[holder].shares(v) || p.toldToLeave[old.Key] {
		return
	}
	since, isLinked := p.linkedSince[link{leader.Node, holder.Node}]
	isReachable := isLinked && time.Since(since) > reconnectTime && !p.knowsNoVoter(holder)
	p.require(!isReachable, leader, "gave away the entry of "+holder.Name+", which it could reach")
}

// toldToStopVoting reports whether a command may have taken a member's vote.
func (p *player) toldToStopVoting(v *fleet.View, m fleet.Member) bool {
	member := membership{v.FleetID(), m.Key}
	return p.demoted[member] || p.leaving[member]
}

// waitsForPool reports whether m has booted the image, and has not joined since.
func (p *player) waitsForPool(m *sim.Machine) bool {
	_, isInPool := p.pool.booted[m]
	return isInPool && m.Running() && !m.API().Manager.Status().Established
}

// settlePool applies the last rule. leaderOf returns the leader of a fleet, or nil if that fleet has ended.
func (p *player) settlePool(leaderOf func(fleetID string) *sim.Machine) {
	for start := time.Now(); p.err == nil; p.watch(10 * time.Second) {
		missing := p.operatePool(leaderOf)
		if missing == nil {
			return
		}
		p.require(time.Since(start) < healingTime, missing, "is not back in its pool")
	}
}

// operatePool follows one piece of advice, if there is any. It returns a machine that is not back, or nil.
func (p *player) operatePool(leaderOf func(fleetID string) *sim.Machine) (missing *sim.Machine) {
	for _, m := range p.poolMachines() {
		fleetID := p.pool.booted[m].invite.Fleet
		if len(p.membersOf(fleetID)) == 0 && p.waitsForPool(m) && m.Reports(conditions.InviteFailed.ID)() {
			p.doOnMachine(step{action: "leave"}, m, m) // Its fleet has ended.
		}

		leader := leaderOf(fleetID)
		if leader == nil || p.isBack(leader, m) {
			continue
		}
		missing = m
		if p.followPoolAdvice(leader, m) {
			break
		}
	}
	return missing
}

// isBack reports whether m has its entry in the pool. A machine that has joined in another way is left alone.
func (p *player) isBack(leader, m *sim.Machine) bool {
	switch {
	case !m.Running() || p.toldToLeave[m.Key()]:
		return true
	case p.waitsForPool(m):
		return false
	case !startOf(leader.View()).shares(m.View()) || m.ID() != p.pool.booted[m].id() || leader.Revokes(m)():
		return true
	}
	return m.Follows(leader)() || m.VotesWith(leader)()
}

// followPoolAdvice does what the leader's status or m's status advises for m, and reports whether there was any.
func (p *player) followPoolAdvice(leader, m *sim.Machine) bool {
	booted := p.pool.booted[m]
	wasDropped := (p.wasListed[m.Key()] && !leader.Lists(m)()) || leader.Revokes(m)()
	if wasDropped && p.waitsForPool(m) { // It was removed or replaced, and needs a new key.
		p.note("a person re-images", m.Name)
		p.reimage(m, m.Name)
		return true
	}

	for _, problem := range leader.Verdict().Problems {
		if problem.ID == conditions.CannotReplace && problem.Machine == booted.id() {
			p.removeObstacle(leader, m, problem)
			return true
		}
	}

	if isOutdated(booted.invite, leader) && p.waitsForPool(m) && m.Reports(conditions.InviteFailed.ID)() {
		p.note("a person re-images", m.Name, "with a new invite")
		p.buildImage(leader)
		p.reimage(m, m.Name)
		return true
	}
	return false
}

// isOutdated reports whether an image needs a new invite. A recovery ends all invites. And an invite needs one of its
// voters, which a machine finds only if it leads, or has kept its address.
func isOutdated(inv *invite.Invite, leader *sim.Machine) bool {
	v := leader.View()
	isFound := func(voter invite.Voter) bool {
		entry, _ := v.ByKey(voter.Key)
		return entry.Role == fleet.RoleVoter && (entry.Endpoints.Fleet == voter.Endpoint || voter.Key == leader.Key())
	}
	return !v.InviteByHash(fleet.InviteHash(inv.Secret[:])).Pool || !slices.ContainsFunc(inv.Voters, isFound)
}

func (p *player) removeObstacle(leader, m *sim.Machine, problem api.Problem) {
	p.note("a person follows the advice:", problem.Detail, problem.Remedy)
	p.pool.seen["obstacles"]++

	// Of two machines with one name, the one that does not own it gets its own.
	for _, other := range p.poolMachines() {
		name := p.pool.booted[other].name
		isTwin := !strings.HasPrefix(name, other.Name) && name == p.pool.booted[m].name
		if isTwin && p.waitsForPool(other) {
			p.reimage(other, other.Name)
			return
		}
	}

	entry, _ := leader.View().Member(problem.Machine)
	args := strings.Fields(problem.Remedy)[1:]
	switch args[0] {
	case "demote":
		if p.holderOf(entry.Key) != nil { // The voter was not re-imaged: it is a twin that has been promoted.
			p.reimage(m, m.Name+"-new")
			return
		}
		p.demoted[membership{leader.FleetID(), entry.Key}] = true
	case "remove":
		p.mayRemove(leader.FleetID(), entry.ID, entry.Key)
	}
	p.pacectl(leader, args...)
}
