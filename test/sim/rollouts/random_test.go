package rollouts

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/executor"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// storm pushes good and bad bundles during random faults, and checks the rules in rules_test.go.
type storm struct {
	*site
	random  *rand.Rand
	voters  []*host
	roles   map[*host]string  // "" for voters; site.mu guards it
	names   map[string]string // of changes, by the name of their bundle
	breaks  map[string]string // the role that each bad change breaks
	faults  map[*host]fault
	cutOff  []*sim.Machine
	victims map[*host]int // how many faults each host has had

	pushes   map[string]*command // the latest for each change, by name
	troubled map[*host]time.Time // when each host last had a reason to be offline

	freeAt    map[*host]time.Time // when each occupied host's job ends, and its person leaves
	ungranted map[*host]string    // see cutPower

	staging       map[*host]bool    // the hosts with the label env=staging
	stages        map[string]*stage // of the changes that were pushed with --only, by name
	keptOutside   map[string]bool   // the changes that hosts outside a stage were to keep, by name
	safe          *safe
	secretChanges int
	secretIsFinal bool // a new value would also undo drift, and so hide a missing repair
}

// fault is something that is wrong with a host for a while.
type fault struct {
	until time.Time
	end   func()
}

func TestRandomRollouts(t *testing.T) {
	sim.Seeds(t, 2, func(t *testing.T, seed uint64) {
		sim.Run(t, func(base *sim.Sim) {
			base.Seed = seed
			base.Allow("") // any alert
			s := newStorm(base, seed)
			if seed%4 == 1 {
				s.openStage()
			}

			for range 1 + s.random.IntN(3) {
				s.pushRandom()
				s.rage()
				if s.random.IntN(2) == 0 { // Only a finished push can be followed by a stage.
					s.rest()
					s.extendStage()
				}
			}
			s.pushLast()
			s.rage()
			s.settle()
			s.driftAndRepair()
		})
	})
}

func newStorm(base *sim.Sim, seed uint64) *storm {
	voters := 3 - 2*int(seed%2) // three, or one
	s := &storm{
		site: newSite(base, voters, 0), random: rand.New(rand.NewPCG(seed, 0)),
		roles: map[*host]string{}, names: map[string]string{}, breaks: map[string]string{},
		faults: map[*host]fault{}, victims: map[*host]int{},
		pushes: map[string]*command{}, troubled: map[*host]time.Time{},
		freeAt: map[*host]time.Time{}, ungranted: map[*host]string{},
		staging: map[*host]bool{}, stages: map[string]*stage{}, keptOutside: map[string]bool{},
	}
	s.safe = &safe{site: s.site, seen: map[*host][]string{}}
	s.voters = slices.Clone(s.hosts)
	s.UDP.Set(netsim.Knobs{Loss: oneOf(s, 0, 0.2, 0.5), MaxDelay: 50 * time.Millisecond})
	for range 3 + s.random.IntN(3) {
		s.invite()
	}
	s.wait(5 * time.Second)
	s.obeyFirewalls()

	s.policy.Soak = 10 * time.Second
	s.always = func() {
		s.endFaults()
		s.endOccupations()
		s.observe()
		s.checkVoters()
		s.checkManners()
		s.checkBadChanges()
		s.checkStages()
		s.checkStatus()
	}
	return s
}

// obeyFirewalls drops new connections to a voter, and from a learner, that has a change with a firewall rule.
func (s *storm) obeyFirewalls() {
	s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		blocks := func(h *host, addr netip.Addr) bool {
			return h.Addr == addr && h.has.firewall != nil && h.has.firewall(h)
		}

		for learner := range s.roles {
			if blocks(learner, from) {
				return true
			}
		}
		return slices.ContainsFunc(s.voters, func(voter *host) bool { return blocks(voter, to.Addr()) })
	})
}

func oneOf[T any](s *storm, choices ...T) T { return choices[s.random.IntN(len(choices))] }

func (s *storm) note(words ...any) {
	s.Log.Write(fmt.Appendln([]byte("storm: "+time.Now().Format(time.TimeOnly)+" "), words...))
}

func (s *storm) goodChange(name string) change {
	unhealthy := func(h *host) bool { return time.Since(h.since) < 4*time.Second || h.drifted }
	downloads := failsIf(func(h *host) bool { return h.since.Before(h.uplinkAt) }) // as its first step
	return change{
		name: name, reboots: s.random.IntN(3) == 0,
		ready: oneOf(s, nil, whenIdle), apply: downloads, check: failsIf(unhealthy),
	}
}

func (s *storm) pushRandom() {
	c := s.goodChange(fmt.Sprint("change ", len(s.pushes)))
	victim := oneOf(s, "web", "db", "")
	hit := func(h *host) bool { return s.roles[h] == victim }

	s.breaks[c.name] = victim
	switch s.random.IntN(6) {
	case 0:
		c.apply = failsIf(hit)
	case 1:
		c.check = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) > 8*time.Second })
	case 2: // Only a person gets the machine up again, with its old kernel.
		c.reboots = true
		c.boot = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) < 6*time.Minute })
		c.check = failsIf(hit)
	case 3:
		// Only what worked before apply must work afterwards. An only voter may have had nobody to test that with.
		if victim == "" && len(s.voters) == 1 {
			delete(s.breaks, c.name)
			break
		}
		c.firewall = hit
	default:
		delete(s.breaks, c.name)
	}
	clockError := oneOf(s, 0, 0, 0, 0, 50*time.Second, -50*time.Second, 10*time.Minute, -8*time.Hour)
	s.pushWith(c, clockError, s.stageRandomly(c.name)...)
}

// rest waits a few minutes at most, until every pacectl has exited.
func (s *storm) rest() {
	for began := time.Now(); len(s.commands) > 0 && time.Since(began) < 4*time.Minute; {
		s.wait(time.Second)
	}
}

// pushWith starts pacectl push on any voter. It does not wait, so pushes overlap.
func (s *storm) pushWith(c change, clockError time.Duration, flags ...string) {
	s.occupy()
	via := oneOf(s, s.voters...)
	s.note("push", c.name, "via", via.Name, "with the clock off by", clockError, flags)

	c.apply = s.readingSecret(c.apply)
	arguments := slices.Concat(s.pushArguments(c), flags, []string{"--json", "--repair", "--yes"})
	push := s.startCommand(via, cli.Env{ClockError: clockError}, arguments...)
	push.onExit = func() { s.checkVerdict(c.name, push) }
	s.pushes[c.name] = push
}

// pushLast pushes a good change after all others. Once faults have ended, nothing that happened before may prevent it.
func (s *storm) pushLast() {
	const recovery = 2 * time.Minute
	uploaded := func() bool {
		for name, push := range s.pushes {
			if !push.hasExited() && !s.arrived(name) {
				return false
			}
		}
		return true
	}

	last := s.goodChange("last")
	for s.until(patience, uploaded); !s.arrived(last.name); s.wait(5 * time.Second) {
		mustWork := s.calmFor(recovery, s.voters...)
		s.pushWith(last, 0)
		s.until(time.Hour, uploaded)

		if s.arrived(last.name) {
			return
		}
		if mustWork && s.calmFor(recovery, s.voters...) {
			s.Fatalf("without any fault, a push is refused: %s", &s.pushes[last.name].stdout)
		}
	}
}

func (s *storm) invite() {
	name := oneOf(s, "web", "web", "db")
	labels := map[string]string{"role": name, "env": oneOf(s, "staging", "production")}
	invite, err := api.CreateInvite.Call(s.Context(), s.leader().API().AsAdmin,
		api.InviteRequest{Seconds: 24 * 3600, Uses: 1, Labels: labels})
	if err != nil {
		return
	}
	h := s.boot(joinWith(invite.Invite))
	s.Must(executor.Locate(h.Dir).ExpectLabels(s.leader().FleetID(), labels))
	s.staging[h] = labels["env"] == "staging"
	s.locked(func() { s.roles[h] = name })
	s.trust(h).slowDown(oneOf(s, applyTime, applyTime, applyTime, time.Minute))
}

// rage causes a few faults. Half of them hit the machine that began to apply last.
func (s *storm) rage() {
	for range 2 + s.random.IntN(6) {
		s.wait(time.Duration(s.random.Int64N(int64(oneOf(s, time.Second, 20*time.Second)))))

		h := oneOf(s, s.hosts...)
		s.locked(func() {
			if len(s.runs) > 0 && s.random.IntN(2) == 0 {
				h = s.runs[len(s.runs)-1].host
			}
		})
		if _, faulty := s.faults[h]; !faulty && h.Running() && s.leader().Running() {
			s.strike(h, oneOf(s, "power cut", "late address", "freeze", "partition", "full disk", "slow apply",
				"leader change", "invite", "secret", "extend"))
		}
	}
}

func (s *storm) strike(h *host, kind string) {
	lasts := oneOf[time.Duration](s, 3, 3, 15, 15, 30, 30, 45, 90, 90, 330) * time.Second
	s.note(kind, h.Name, lasts)
	var end func()

	switch kind {
	case "power cut":
		s.cutPower(h)
		end = func() { h.bootAt = time.Now() }
	case "late address": // after a short power cut
		s.cutPower(h)
		h.LoseAddress()
		h.bootAt = time.Now().Add(time.Second)
		lasts = oneOf[time.Duration](s, 4, 10, 30) * time.Second
		s.locked(func() { h.uplinkAt = time.Now().Add(lasts) })
		end = h.GetAddress
	case "slow apply":
		h.slowDown(oneOf(s, 25*time.Second, 70*time.Second))
		return
	case "freeze":
		s.TCP.Freeze(h.Addr, true)
		end = func() { s.TCP.Freeze(h.Addr, false) }
	case "partition":
		s.cutOff = append(s.cutOff, h.Machine)
		s.Cut(sim.Around(s.cutOff...))
		end = func() {
			s.cutOff = slices.DeleteFunc(s.cutOff, func(m *sim.Machine) bool { return m == h.Machine })
			s.Cut(sim.Around(s.cutOff...))
		}
	case "full disk":
		end = h.fillDisk()
	case "leader change":
		_ = s.leader().Do(api.HandOver.With(api.MachineRef{ID: oneOf(s, s.voters...).ID()}))
		return
	case "secret":
		if !s.secretIsFinal {
			_, _ = s.changeSecret(oneOf(s, "", "", badSecret))
		}
		return
	case "extend":
		s.extendStage()
		return
	case "invite":
		s.invite()
		return
	}
	s.faults[h] = fault{until: time.Now().Add(lasts), end: end}
	s.victims[h]++
}

func (s *storm) endFaults() {
	for _, h := range s.hosts {
		if f, faulty := s.faults[h]; faulty && time.Now().After(f.until) {
			delete(s.faults, h)
			f.end()
		}
	}
}
