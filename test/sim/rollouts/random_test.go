package rollouts

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// scenario runs good and bad commands during random faults, and checks the rules in rules_test.go and
// random_targets_test.go.
type scenario struct {
	*site
	random  *rand.Rand
	voters  []*host
	faults  map[*host]fault
	cutOff  []*sim.Machine
	victims map[*host]int // how many faults each host has had

	view       *fleet.View               // the newest that any voter has had
	releases   map[int]fleet.Push        // all pushes that have arrived, by number
	values     map[string]string         // of secrets, by digest
	attempts   map[*host]executor.Status // the executor's record on each host, at the last tick
	troubled   map[*host]time.Time       // when each host last had a reason to be offline
	relabelled map[*host]time.Time       // when each host last joined, or got other labels

	freeAt    map[*host]time.Time // when each occupied host's job ends, and its person leaves
	ungranted map[*host]string    // see cutPower

	edited       map[*host]time.Time // when somebody last edited a file on each host
	filesChecked map[*host]string    // the id of the last attempt that checkFiles has seen

	ci        *bundletest.Key // is limited to staging; nil if the fleet has none
	helper    randomHelper
	inventory randomInventory
	images    map[*host]*image // of the hosts that belong to a pool

	unsigned  []string         // the ids of the hosts with a label from before the signing key
	formerIDs map[*host]string // of the machines that hosts have replaced
	releaseAt time.Time        // when the operator ends the holds; zero if there was none

	compared   comparisons
	checked    map[*host]checkpoint // of each host that is up to date
	voterWatch sim.VoterWatch

	recoveries  recoveries
	pausedUntil time.Time // when the operator ends the pause; zero if there is none

	named      int      // counts the changes, to name them
	apply      *command // the latest "pacectl apply"
	noCommands bool     // any change would also undo drift, and so hide a missing repair

	// site.mu guards the rest. A change is named by a bundle's name, a secret's value, or a label's KEY=VALUE.
	records      map[*host]*record
	breaks       map[string]string           // the role that each bad change breaks, or anyRole; a voter's role is ""
	meantFor     map[string][]fleet.Selector // all that the operator has typed for a bundle or a secret's value
	broken       map[string][]victim         // by each bad change; see checkCanary
	heldUntil    map[*host]time.Time         // when each host's local hold ends
	stagingFirst map[string]bool             // by a bundle's name: its order begins with staging
	violation    string                      // of a rule, by a script
}

// fault is something that is wrong with a host for a while.
type fault struct {
	until time.Time
	end   func()
}

func TestRandomRollouts_Race(t *testing.T) { runScenarios(t, func(*scenario) {}) }

func TestRandomRolloutsWithAnInventory(t *testing.T) {
	runScenarios(t, (*scenario).useInventory, "rows")
}

// runScenarios calls prepare for each new scenario. subjects are those that only these scenarios compare.
func runScenarios(t *testing.T, prepare func(*scenario), subjects ...string) {
	compared := comparisons{}
	sim.Seeds(t, 2, func(t *testing.T, seed uint64) {
		sim.Run(t, func(base *sim.Sim) {
			base.Seed = seed
			base.Allow("") // any alert
			s := newScenario(base, seed)
			s.compared = compared
			prepare(s)
			if seed%4 != 0 && s.random.IntN(3) == 0 {
				s.labelBeforeTheKey()
			}
			s.wantExit(s.setSecret("password", s.name("value"), nil), 0)
			if seed%4 != 0 {
				s.startWithEnvironments()
			}

			for range 1 + s.random.IntN(3) {
				s.pauseRandom()
				s.pushRandom()
				s.runRandomSteps()
				if s.random.IntN(2) == 0 {
					s.rest()
				}
			}
			s.pushLast()
			s.runRandomSteps()
			s.settle()
			if seed%4 != 0 { // Waiting for repairs takes half of the time.
				s.driftAndRepair()
			}
			s.checkRefusals()
			oneOf(s, s.replaceLearner, s.loseNewerSecret, s.pushToReadOnlyDisk)()
			s.spoilVoter()

			compared["voters"] += s.voterWatch.Compared
			compared["scenarios"]++
		})
	})
	compared.wantAll(t, subjects...)
}

func newScenario(base *sim.Sim, seed uint64) *scenario {
	voters := 3 - 2*int(seed%2) // three, or one
	s := &scenario{
		site: newSite(base, voters, 0), random: rand.New(rand.NewPCG(seed, 0)),
		faults: map[*host]fault{}, victims: map[*host]int{},
		releases: map[int]fleet.Push{}, troubled: map[*host]time.Time{}, relabelled: map[*host]time.Time{},
		values: map[string]string{}, attempts: map[*host]executor.Status{},
		freeAt: map[*host]time.Time{}, ungranted: map[*host]string{},
		edited: map[*host]time.Time{}, filesChecked: map[*host]string{},
		records: map[*host]*record{}, breaks: map[string]string{},
		meantFor: map[string][]fleet.Selector{}, broken: map[string][]victim{},
		heldUntil: map[*host]time.Time{}, stagingFirst: map[string]bool{},
		helper: randomHelper{voters: map[*host]bool{}}, formerIDs: map[*host]string{},
		images:  map[*host]*image{},
		checked: map[*host]checkpoint{}, recoveries: recoveries{lostPushes: map[int64]bool{}},
	}
	s.voters = slices.Clone(s.hosts)
	if seed%3 != 0 {
		s.installHelper()
	}
	if seed%5 >= 2 {
		s.recoveries.left = 2
	}
	s.view = s.leader().View()
	s.onScript = s.watchScript
	s.UDP.Set(netsim.Knobs{Loss: oneOf(s, 0, 0.2, 0.5), MaxDelay: 50 * time.Millisecond})
	for i := range 3 + s.random.IntN(3) {
		if i%2 == 1 && seed%7 != 6 {
			s.addToPool()
		} else {
			s.invite()
		}
	}
	s.wait(5 * time.Second)
	s.obeyFirewalls()
	s.slowDownLinks()

	s.policy.Soak = 10 * time.Second
	s.always = func() {
		s.endFaults()
		s.endOccupations()
		s.endPause()
		s.endHolds()
		s.endUnusualAnswer()
		s.observe()
		s.checkVoters()
		s.checkScripts()
		s.checkStatus()
		s.checkFiles()
	}
	return s
}

// randomVideoSize is the size of a scenario's large files.
const randomVideoSize = 300_000

// slowDownLinks makes the download of a video take up to a minute on each learner that has joined so far.
func (s *scenario) slowDownLinks() {
	links := map[netip.Addr]*netsim.Link{}
	for _, h := range s.hosts[len(s.voters):] {
		links[h.Addr] = &netsim.Link{BytesPerSecond: randomVideoSize / oneOf(s, 4, 15, 20, 30, 60)}
	}
	s.TCP.Route(func(_, to netip.Addr) *netsim.Link { return links[to] })
}

// obeyFirewalls drops new connections to a voter, and from a learner, that has a change with a firewall rule.
func (s *scenario) obeyFirewalls() {
	s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		blocks := func(h *host, addr netip.Addr) bool {
			return h.Addr == addr && h.has.firewall != nil && h.has.firewall(h)
		}

		for h := range s.records {
			if !slices.Contains(s.voters, h) && blocks(h, from) {
				return true
			}
		}
		return slices.ContainsFunc(s.voters, func(voter *host) bool { return blocks(voter, to.Addr()) })
	})
}

func oneOf[T any](s *scenario, choices ...T) T { return choices[s.random.IntN(len(choices))] }

func (s *scenario) note(words ...any) {
	s.Log.Write(fmt.Appendln([]byte("scenario: "+time.Now().Format(time.TimeOnly)+" "), words...))
}

// rest waits a few minutes at most, until every pacectl has exited.
func (s *scenario) rest() {
	for began := time.Now(); len(s.commands) > 0 && time.Since(began) < 4*time.Minute; {
		s.wait(time.Second)
	}
}

func (s *scenario) randomLabels() map[string]string {
	return map[string]string{"role": oneOf(s, "web", "web", "db"), "env": oneOf(s, "staging", "prod")}
}

func (s *scenario) invite() {
	labels := s.randomLabels()
	invite, err := api.CreateInvite.Call(s.Context(), s.leader().API().AsAdmin,
		api.InviteRequest{Seconds: 24 * 3600, Uses: 1, Labels: labels})
	if err != nil {
		return
	}
	s.recoveries.backup = nil // It lacks the new host.
	s.prepareInvited(s.boot(joinWith(invite.Invite)), labels)
}

// prepareInvited does what "pacectl join" adds to --join, and chooses how fast the host is.
func (s *scenario) prepareInvited(h *host, labels map[string]string) {
	s.Must(trust.Locate(h.Dir).ExpectLabels(s.leader().FleetID(), labels))
	s.trust(h).slowDown(oneOf(s, applyTime, applyTime, applyTime, time.Minute))
}

// runRandomSteps causes a few faults, and runs a few commands.
// Half of the faults hit the machine that began to apply last.
func (s *scenario) runRandomSteps() {
	for step := range 2 + s.random.IntN(6) {
		s.wait(time.Duration(s.random.Int64N(int64(oneOf(s, time.Second, 20*time.Second)))))
		s.backUpOrLoseVoters()

		h := oneOf(s, s.hosts...)
		s.locked(func() {
			if len(s.runs) > 0 && s.random.IntN(2) == 0 {
				h = s.runs[len(s.runs)-1].host
			}
		})
		if step == 1 {
			s.damagePieces(h)
		}
		if _, faulty := s.faults[h]; !faulty && h.Running() && s.leader().Running() {
			s.injectFault(h, oneOf(s, "power cut", "late address", "freeze", "partition", "full disk", "slow apply",
				"leader change", "leader change", "invite"))
		}
		if s.random.IntN(5) == 0 {
			s.reimageRandom()
		}
		if !s.noCommands && s.random.IntN(4) == 0 {
			s.editByHand(oneOf(s, h, oneOf(s, s.hosts...)))
		}
		if !s.noCommands && s.random.IntN(2) == 0 {
			s.pauseRandom()
			oneOf(s, s.setRandomSecret, s.setRandomSecret, s.setRandomLabel, s.setRandomLabel,
				s.rollBackRandom, s.applyRandom, s.pushLimited, s.answerRandom, s.answerRandom,
				s.runRandom, s.runDuringStop, s.holdRandom)()
		}
		if !s.noCommands && s.inventory.isUsed && (step == 1 || s.random.IntN(4) == 0) {
			s.editInventory()
		}
		if !s.noCommands && step == 0 && s.random.IntN(3) == 0 {
			s.revertOnReadOnlyDisk()
		}
	}
}

func (s *scenario) injectFault(h *host, kind string) {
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
	case "invite":
		s.invite()
		return
	}
	s.faults[h] = fault{until: time.Now().Add(lasts), end: end}
	s.victims[h]++
}

func (s *scenario) hasFaults() bool {
	return len(s.faults) > 0 || !s.helper.answerUntil.IsZero() || !s.pausedUntil.IsZero() ||
		time.Now().Before(s.releaseAt)
}

func (s *scenario) endFaults() {
	for _, h := range s.hosts {
		if f, faulty := s.faults[h]; faulty && time.Now().After(f.until) {
			delete(s.faults, h)
			f.end()
		}
	}
}
