package scenarios

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/membership/invite"
	"pace-node/internal/util/slicesx"
	"pace-node/test/sim"
)

// This file re-images the machines of a pool. The rules are in pool_rules_test.go.

// poolLabels are the labels of every image's invite.
var poolLabels = map[string]string{"role": "render"}

// pool is the image, and the machines that have booted it.
type pool struct {
	image  *invite.Invite // nil until one is built
	booted map[*sim.Machine]boot
	seen   situations
}

// boot is the image that a machine runs, and the name that it got there.
type boot struct {
	invite *invite.Invite
	name   string
}

func (b boot) id() string { return fleet.PoolID(b.invite.Fleet, poolLabels, b.name) }

// situations counts the re-images of a pool's members, by what was going on.
type situations map[string]int

// manyScenarios is enough for each situation to happen. A seed does not fix raft's timers, so a few may miss one.
const manyScenarios = 20

// playRandom plays count seeds, and fails if many of them have never re-imaged a machine in one of the situations.
func playRandom(t *testing.T, count int, draw func(seed uint64) scenario, wanted ...string) {
	seen := situations{}
	sim.Seeds(t, count, func(t *testing.T, seed uint64) { playOrShrink(t, draw(seed), seen) })

	t.Log("re-images:", seen)
	for _, situation := range wanted {
		if seen["scenarios"] >= manyScenarios && seen[situation] == 0 {
			t.Errorf("no scenario has re-imaged a machine in the situation %q", situation)
		}
	}
}

// withPool puts two machines of a scenario into a pool, and re-images them at random, and right after some faults.
// It adds one fault of each of the causes, because a scenario may lack them. Every fourth seed has no pool.
func withPool(sc scenario, seed uint64, causes ...string) (mixed scenario) {
	if seed%4 == 3 {
		return sc
	}
	const firstImage = 12 * time.Second
	random := rand.New(rand.NewPCG(seed, 2))
	last := slices.MaxFunc(sc, func(a, b step) int { return cmp.Compare(a.machine, b.machine) }).machine
	pick := func() int { return last - random.IntN(2) }

	mixed = scenario{{firstImage, "build-image", 0, 0}}
	mixed = append(mixed, step{firstImage, "reimage", last - 1, 0}, step{firstImage, "reimage", last, 0})
	for _, cause := range causes {
		at, m := 2*firstImage+upTo(random, 2*time.Minute), pick()
		victim := m
		if cause == "restore" {
			victim = random.IntN(last - 1)
		}
		mixed = append(mixed, step{at, cause, victim, victim}, step{at, "reimage", m, 0})
	}
	for _, st := range sc {
		if st.at <= firstImage {
			if st.machine < last-1 {
				mixed = append(mixed, st)
			}
			continue
		}

		mixed = append(mixed, st)
		add := func(delay time.Duration, action string, machine, number int) {
			mixed = append(mixed, step{st.at + delay, action, machine, number})
		}
		switch m, choice := pick(), random.IntN(48); {
		case slices.Contains([]string{"restore", "try-recover"}, st.action) && choice < 32:
			if choice < 20 { // A recovery ends all invites.
				add(0, "build-image", st.machine, 0)
			}
			add(upTo(random, 5*time.Second), "reimage", m, 0)
		case slices.Contains([]string{"cut", "promote", "crash-voters"}, st.action) && choice < 16:
			add(upTo(random, 5*time.Second), "reimage", m, 0)
		case choice < 2:
			add(0, "reimage", m, 0)
		case choice < 5:
			add(0, "restart-leader", m, 0)
			add(0, "reimage", m, 0)
		case choice < 7:
			add(0, "twin", m, 2*last-1-m) // the other machine of the pool
		case choice < 10:
			add(0, "label", m, random.IntN(4))
		case choice < 14: // The voters in the image's invite may have changed.
			add(0, "build-image", m, 0)
		}
	}
	slices.SortStableFunc(mixed, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	return mixed
}

// buildImage puts a new invite of a leader's fleet into the image. Machines get it when they are next re-imaged.
func (p *player) buildImage(leader *sim.Machine) {
	request := api.InviteRequest{Seconds: fleet.MaxInviteSeconds, Uses: 1000, Labels: poolLabels, Pool: true}
	created, err := api.CreateInvite.Call(p.Context(), leader.API().AsAdmin, request)
	if err != nil {
		p.note(leader.Name, "creates no invite:", err)
		return
	}
	inv, err := invite.Parse(created.Invite)
	p.Must(err)
	inv.Labels, inv.Pool = poolLabels, true // pacectl adds these.
	p.pool.image = inv
}

// reimage boots the image on m, under a name. With the name of another machine, m is its twin.
func (p *player) reimage(m *sim.Machine, name string) {
	if p.pool.image == nil || m.DiskBroken() || !p.mayLoseDisk(m) {
		return
	}
	next := boot{p.pool.image, name}
	p.countSituations(m, next)

	if m.Running() {
		if m.Mode() == formation.Voter {
			p.operator.troubled[m.API().Manager.Status().FleetID] = true
		}
		m.Crash()
	}
	p.pool.booted[m] = next
	m.SetDisk(nil).SetOptions(sim.Provisioner, p.site.option, sim.Named(name), sim.Joining(p.pool.image))
	p.start(m)
}

// mayLoseDisk reports whether m's fleet keeps a majority without m, or the operator would recover that fleet.
func (p *player) mayLoseDisk(m *sim.Machine) bool {
	if p.recovers || m.Node == (sim.Node{}) || m.View().Len() == 1 {
		return true
	}
	newest := cmp.Or(p.newest[startOf(m.View())], m.View())
	entry, listed := newest.ByKey(m.Key())
	if m.Mode() != formation.Voter && (!listed || entry.Role == fleet.RoleLearner) {
		return true
	}

	others := 0
	for member := range newest.Members() {
		if member.Role == fleet.RoleLearner || member.Key == m.Key() {
			continue
		}
		holder := p.holderOf(member.Key)
		if member.Role != fleet.RoleVoter || holder == nil || p.toldToStopVoting(newest, member) {
			return false
		}
		others++
	}
	return others >= 2
}

// countSituations counts a re-image, if the image's fleet already has the machine's entry.
func (p *player) countSituations(reimaged *sim.Machine, next boot) {
	members := p.membersOf(next.invite.Fleet)
	hasEntry := func(m *sim.Machine) bool {
		_, listed := m.View().Member(next.id())
		return listed
	}
	if !slices.ContainsFunc(members, hasEntry) {
		return
	}

	votes := func(m *sim.Machine) bool { return m.Mode() == formation.Voter }
	isApart := func(m *sim.Machine) bool { return p.isCut(m, reimaged) }
	isRestored := func(m *sim.Machine) bool { return p.operator.last[m.Key()].restored }
	for situation, applies := range map[string]bool{
		"any":       true,
		"election":  slices.ContainsFunc(members, votes) && !slices.ContainsFunc(members, (*sim.Machine).Leads),
		"partition": slices.ContainsFunc(members, isApart),
		"restore":   slices.ContainsFunc(members, isRestored),
	} {
		if applies {
			p.pool.seen[situation]++
		}
	}
}

// label gives a machine of the pool a label of its own. With the choice 0, it takes away the pool's label instead.
func (p *player) label(leader, m *sim.Machine, choice int) {
	edit := "rack=" + m.Name
	if choice == 0 {
		edit = "role=other"
	}
	p.pacectl(leader, "label", m.ID(), edit)
}

// pacectl runs the real command in the background, and answers its questions with yes.
func (p *player) pacectl(on *sim.Machine, args ...string) {
	args = append(slices.Clip(args), "--yes", "--state-dir="+p.TempDir())
	if args[0] == "label" {
		args = append(args, "--key="+p.operator.key.File)
	}
	var out strings.Builder
	env := cli.Env{Host: sim.Workstation{}, Node: on.API().AsAdmin, Stdout: &out, Stderr: &out}
	p.background(func() {
		ctx, cancel := context.WithTimeout(p.Context(), time.Minute)
		defer cancel()
		status := cli.Run(ctx, env, args)
		p.note(args[:2], "on", on.Name, "exits with", status, out.String())
	})
}

// poolMachines returns the machines that have booted an image.
func (p *player) poolMachines() []*sim.Machine {
	return slicesx.Filter(p.Machines, func(m *sim.Machine) bool { return p.pool.booted[m].invite != nil })
}
