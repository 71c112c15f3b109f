package scenarios

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/test/sim"
)

// This file has the operator who takes votes away while voters are down, and these rules:
//
//   - Without a further fault, a fleet that worked before demote, remove or leave also works afterwards.
//   - A fleet that works can always demote or remove a voter that is off.

// calmTime is long enough for a refusal and an election, also on slow links.
const calmTime = 30 * time.Second

// dropVoters demotes or removes the voters among two machines at once, or makes them leave. No fault begins meanwhile.
func (p *player) dropVoters(st step) {
	target := p.Machines[st.machine]
	if target.Node == (sim.Node{}) { // It has never run.
		return
	}
	fleetID := target.FleetID()
	leader := p.workingLeader(fleetID)
	if leader == nil {
		return
	}

	term := leader.Metric("pace_consensus_term")
	var off []*sim.Machine
	for _, i := range slices.Compact([]int{st.machine, st.number}) {
		m := p.Machines[i]
		if m.Node == (sim.Node{}) || leader.Entry(m).Role != fleet.RoleVoter {
			continue
		}
		action := []string{"demote", "remove", "leave"}[(int(st.at.Seconds())+i)%3]
		if action == "leave" {
			p.do(step{action: action, machine: i})
			continue
		}
		p.doOnLeader(step{action: action}, leader, m)
		if !m.Running() {
			off = append(off, m)
		}
	}

	// The last machine of a fleet may leave, which ends that fleet.
	mayEnd := leader.View().Len() <= 2 && p.leaving[membership{fleetID, leader.Key()}]
	next := p.workingLeader(fleetID)
	p.require(next != nil || mayEnd, leader, "has lost its fleet's majority by a command")

	// A change of leader may have interrupted a command. Compare the terms too, because a voter with a full disk
	// hands leadership straight back.
	if next == leader && leader.Metric("pace_consensus_term") == term {
		for _, m := range off {
			p.require(leader.Entry(m).Role != fleet.RoleVoter, m, "is off, but has kept its vote despite a command")
		}
	}
}

// workingLeader waits for calmTime. It then returns the fleet's leader if that machine can commit, and otherwise nil.
func (p *player) workingLeader(fleetID string) *sim.Machine {
	p.watch(calmTime)
	for _, m := range p.Running() {
		leadsFleet := m.Leads() && m.FleetID() == fleetID
		if leadsFleet && m.View().Established() && m.Write(9) == nil {
			return m
		}
	}
	return nil
}

// drawOutage returns a scenario with three to five voters. Fewer than half go down, and the operator then drops voters.
func drawOutage(seed uint64) scenario {
	random := rand.New(rand.NewPCG(seed, 0))
	voters := 5 - int(seed%3)
	var sc scenario
	var at time.Duration
	after := func(pause time.Duration, action string, machine, number int) {
		at += pause
		sc = append(sc, step{at, action, machine, number})
	}

	after(0, "start", 0, 0)
	after(10*time.Second, "auto-approve", 0, 0)
	for i := 1; i < voters; i++ {
		after(time.Second, "start", i, 0)
	}
	at += 30 * time.Second
	for i := 1; i < voters; i++ {
		after(3*time.Second, "promote", 0, i)
	}

	after(5*time.Second, "delay", random.IntN(voters), random.IntN(voters))
	faults := []string{"stop", "crash", "cut", "break-disk"}
	for _, i := range random.Perm(voters)[:(voters-1)/2] {
		after(5*time.Second, faults[random.IntN(len(faults))], i, i)
	}
	for range voters {
		after(upTo(random, 2*calmTime), "drop-voters", random.IntN(voters), random.IntN(voters))
	}
	return sc
}

func TestRandomCommandsWhileVotersAreDown(t *testing.T) {
	sim.Seeds(t, 3, func(t *testing.T, seed uint64) { playOrShrink(t, drawOutage(seed), situations{}) })
}
