package rollouts

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/rollout/plan"
	"pace-node/test/sim"
)

const stormVoters = 3

// storm pushes good and bad bundles during random faults, and checks the rollout's rules every second.
type storm struct {
	*site
	random  *rand.Rand
	roles   map[*host]string  // "" for voters; site.mu guards it
	names   map[string]string // of changes, by the name of their bundle
	breaks  map[string]string // the role that each bad change breaks
	faults  map[*host]fault
	cutOff  []*sim.Machine
	victims map[*host]int // how many faults each host has had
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

			for range 1 + s.random.IntN(3) {
				s.pushRandom()
				s.rage()
			}
			s.until(time.Hour, func() bool { return s.tryPush(s.goodChange("last")) })
			s.rage()
			s.settle()
		})
	})
}

func newStorm(base *sim.Sim, seed uint64) *storm {
	s := &storm{
		site: newSite(base, stormVoters, 0), random: rand.New(rand.NewPCG(seed, 0)),
		roles: map[*host]string{}, names: map[string]string{}, breaks: map[string]string{},
		faults: map[*host]fault{}, victims: map[*host]int{},
	}
	for range 3 + s.random.IntN(3) {
		s.invite()
	}
	s.wait(5 * time.Second)
	s.obeyFirewalls()

	s.policy.Soak = 10 * time.Second
	s.always = func() {
		s.endFaults()
		s.checkVoters()
		s.checkBadChanges()
		s.checkStatus()
	}
	return s
}

// obeyFirewalls drops new connections to a voter, and from a learner, that has a change with a firewall rule.
func (s *storm) obeyFirewalls() {
	voters := s.hosts[:stormVoters]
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
		return slices.ContainsFunc(voters, func(voter *host) bool { return blocks(voter, to.Addr()) })
	})
}

func oneOf[T any](s *storm, choices ...T) T { return choices[s.random.IntN(len(choices))] }

func (s *storm) note(words ...any) {
	s.Log.Write(fmt.Appendln([]byte("storm: "+time.Now().Format(time.TimeOnly)+" "), words...))
}

func (s *storm) goodChange(name string) change {
	startsSlowly := func(h *host) bool { return time.Since(h.since) < 4*time.Second }
	return change{name: name, reboots: s.random.IntN(4) == 0, check: failsIf(startsSlowly)}
}

func (s *storm) pushRandom() {
	c := s.goodChange(fmt.Sprint("change ", len(s.names)))
	victim := oneOf(s, "web", "db", "")
	hit := func(h *host) bool { return s.roles[h] == victim }

	s.breaks[c.name] = victim
	switch s.random.IntN(5) {
	case 0:
		c.apply = failsIf(hit)
	case 1:
		c.check = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) > 8*time.Second })
	case 2: // Only a person gets the machine up again, with its old kernel.
		c.reboots = true
		c.boot = failsIf(func(h *host) bool { return hit(h) && time.Since(h.since) < 6*time.Minute })
		c.check = failsIf(hit)
	case 3:
		c.firewall = hit
	default:
		delete(s.breaks, c.name)
	}
	s.tryPush(c)
}

// tryPush reports whether the push was confirmed. One that was not may still take effect.
func (s *storm) tryPush(c change) bool {
	if !s.leader().Running() || !s.leader().Leads() {
		return false
	}
	file := s.sign(c)
	s.names[bundle.Version(s.serial)] = c.name
	err := s.upload(file)
	s.note("push", c.name, bundle.Version(s.serial), err)
	return err == nil
}

func (s *storm) invite() {
	invite, err := api.CreateInvite.Call(s.Context(), s.leader().API().AsAdmin,
		api.InviteRequest{Seconds: 24 * 3600, Uses: 1})
	if err != nil {
		return
	}
	name := oneOf(s, "web", "web", "db")
	h := s.boot(role(name), joinWith(invite.Invite))
	s.locked(func() { s.roles[h] = name })
	s.trust(h)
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
			s.strike(h, oneOf(s, "power cut", "freeze", "partition", "full disk", "leader change", "invite"))
		}
	}
}

func (s *storm) strike(h *host, kind string) {
	lasts := oneOf[time.Duration](s, 3, 3, 15, 15, 30, 30, 45, 90, 90, 330) * time.Second
	s.note(kind, h.Name, lasts)
	var end func()

	switch kind {
	case "power cut":
		h.Crash()
		end = func() { h.bootAt = time.Now() }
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
		_ = s.leader().Do(api.HandOver.With(api.MachineRef{ID: oneOf(s, s.hosts[:stormVoters]...).ID()}))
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

// onDisk returns the host's own record of its last run.
func (h *host) onDisk() bundle.Status {
	var state struct{ Status bundle.Status }
	if data, err := os.ReadFile(h.Path("bundle/state.json")); err == nil {
		h.site.Must(json.Unmarshal(data, &state))
	}
	return state.Status
}

func (s *storm) checkVoters() {
	var busy []string
	for _, h := range s.hosts[:stormVoters] {
		if h.onDisk().Phase.Running() {
			busy = append(busy, h.Name)
		}
	}
	if len(busy) > 1 {
		s.Fatalf("the voters %v apply at once", busy)
	}
}

// checkBadChanges checks the first promise.
func (s *storm) checkBadChanges() {
	for name, victim := range s.breaks {
		broken := map[string]bool{}
		for _, r := range s.runsOf(name) {
			if s.roles[r.host] == victim {
				broken[r.host.Name] = true
			}
		}
		if len(broken) > 1 {
			s.Fatalf("%s has broken %v", name, broken)
		}
	}
}

// checkStatus compares the newest status with what the hosts really ran, and checks the second promise.
func (s *storm) checkStatus() {
	leader := s.leader()
	ahead := func(h *host) bool { return h.View().Revision() > leader.View().Revision() }
	if !leader.Running() || !leader.Leads() || slices.ContainsFunc(s.hosts[:stormVoters], ahead) {
		return
	}
	v := leader.View()
	r := v.Rollout()
	if r == nil {
		return
	}
	newest := s.names[bundle.Version(r.Newest.Serial)]
	facts := leader.API().Rollout.Facts(v)

	for _, h := range s.hosts {
		m := leader.Entry(h.Machine)
		state, _ := plan.StateOf(r, &m, facts)
		victim, bad := s.breaks[newest]
		if state == plan.UpToDate && (h.installed() != newest || (bad && s.roles[h] == victim)) {
			s.Fatalf("%s is shown as up to date with %s, and has %q", h.Name, newest, h.installed())
		}
		if shown := s.names[bundle.Version(m.Deployment.Serial)]; !m.Deployment.State.Open() && shown != h.installed() {
			s.Fatalf("%s is shown with %q, and has %q: %+v", h.Name, shown, h.installed(), m.Deployment)
		}
	}

	if plan.IsStopped(r) && r.Spreading && len(r.Setbacks) == 1 {
		if m, _ := v.Member(r.Setbacks[0].ID); m.Role == fleet.RoleLearner {
			s.Fatalf("the learner %s alone has stopped the rollout", m.Name)
		}
	}
}

// settle waits for the last push to reach every host. A person helps only where the rules forbid a retry.
func (s *storm) settle() {
	s.until(time.Hour, func() bool {
		s.wait(5 * time.Second)
		leader := s.leader()
		if len(s.faults) > 0 || !leader.Running() || !leader.Leads() {
			return false
		}

		status := leader.Fleet()
		for _, h := range s.hosts {
			if s.needsPerson(h) {
				s.Logf("a person retries %s: %s", h.Name, s.status(h).ConfigurationError)
				_ = leader.Do(api.Reapply.With(api.MachineRef{ID: h.ID()}))
			}
		}
		behind := func(m api.MemberStatus) bool { return m.Configuration != plan.UpToDate }
		allJoined := len(status.Members) == len(s.hosts)
		return status.Rollout.Done && allJoined && !slices.ContainsFunc(status.Members, behind)
	})

	for _, h := range s.hosts {
		s.Equal(h.installed(), "last")
	}
}

// needsPerson reports whether faults have made the last push look bad on h, in a way that is never retried.
func (s *storm) needsPerson(h *host) bool {
	m := s.leader().Entry(h.Machine)
	turn := m.Deployment
	riskyToRetry := turn.State == fleet.TurnCutOff && (turn.Rebooted || m.Role == fleet.RoleVoter)
	rebootLoop := turn.State == fleet.TurnFailed && strings.Contains(turn.Error, "restarted") && s.victims[h] >= 3
	return turn.Tried.Serial == s.serial && !turn.Again && (riskyToRetry || rebootLoop)
}
