package joining

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/membership/invite"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

// comesBackWithin is the promise for a re-imaged machine.
const comesBackWithin = 15 * time.Second

// pool is a voter that has led for a while, and the machine render1, which has joined with the pool's invite.
type pool struct {
	*sim.Sim
	voter, render1 *sim.Machine
	invite         *invite.Invite
}

func newPool(s *sim.Sim) *pool {
	p := &pool{Sim: s, voter: s.Founder(sim.Provisioner)}
	p.invite = p.voter.PoolInvite("render")
	p.render1 = p.boot("render1")
	s.Soon(p.render1.Follows(p.voter), p.render1.ProvisionedBy(p.voter))
	time.Sleep(time.Minute)
	return p
}

// run is pacectl on the voter.
func (p *pool) run(want int, args ...string) string {
	p.Helper()
	return operatorOn(p.Sim, p.voter).run(want, args...)
}

// boot starts a new machine from the pool's image.
func (p *pool) boot(name string) *sim.Machine { return p.Start(sim.Named(name), sim.Joining(p.invite)) }

// holds checks that m's key is in the entry with m's id.
func (p *pool) holds(m *sim.Machine) sim.Check {
	return func() bool { return p.voter.View().IsMember(m.ID(), m.Key()) }
}

// staysOut checks that m gets no entry, and that the status has the obstacle.
func (p *pool) staysOut(m *sim.Machine, obstacle fleet.Obstacle) {
	p.Helper()
	p.Allow(conditions.InviteFailed.ID, conditions.JoinFailing.ID)
	hasObstacle := func() bool {
		refused := sim.Ask(p.voter, api.GetOverview, api.None{}).RefusedReplacements
		return len(refused) == 1 && refused[0].Obstacle == obstacle
	}
	p.Within(2*time.Minute, hasObstacle, p.voter.HasProblem(conditions.CannotReplace))
	p.During(3*time.Minute, sim.Not(p.holds(m)), m.Reports(conditions.InviteFailed.ID))
}

// typeAdvice runs the command that the status gives for cannot-replace.
func (p *pool) typeAdvice(want int) {
	p.Helper()
	for _, problem := range p.voter.Verdict().Problems {
		if problem.ID == conditions.CannotReplace {
			p.run(want, append(strings.Fields(problem.Remedy)[1:], "--yes")...)
			return
		}
	}
	p.Fatal("the status has no advice")
}

func (p *pool) usesSpent() int { return p.voter.View().Invites()[0].Used }

func TestReimagedMachineComesBackAsItself_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		m := p.render1
		p.run(0, "label", "render1", "rack=7")
		id, oldKey := m.ID(), m.Key()

		m.Reimage()
		s.Within(comesBackWithin, m.Follows(p.voter), m.ProvisionedBy(p.voter), p.voter.IsOK)
		s.Equal(m.ID(), id)
		s.Equal(p.voter.View().Len(), 2)
		s.Equal(p.voter.Entry(m).Labels, map[string]string{"role": "render", "rack": "7"})
		s.Equal(p.voter.View().ReplacedIn(oldKey), id)
		s.Equal(p.usesSpent(), 2)
		s.Contains(p.run(0, "log"), "render1 got a new key", m.Addr.String())
	})
}

// The old machine has sent traffic until its power was cut, and nothing at its address ends its session.
func TestReimagedMachineComesBackAtAnotherAddress(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		p.run(0, "label", "render1", "rack=7")
		s.Cut(sim.Around(p.render1))

		next := p.boot("RENDER1")
		s.Within(comesBackWithin, next.Follows(p.voter), next.ProvisionedBy(p.voter), p.voter.IsOK)
		s.Equal(next.ID(), p.render1.ID())
		p.render1.Stop()
	})
}

func TestTwinOfARunningMachineNeverTakesItsEntry(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		twin := p.boot("render1")
		p.staysOut(twin, fleet.ObstacleRunning)

		// Neither a reboot of the first machine nor one of the leader lets the twin in.
		p.render1.Stop()
		p.voter.Restart()
		p.staysOut(twin, fleet.ObstacleRunning)
		s.Equal(p.usesSpent(), 1)

		// The first machine can still be re-imaged.
		p.render1.Reimage()
		s.Within(comesBackWithin, p.holds(p.render1))

		p.render1.Stop()
		p.typeAdvice(0)
		s.Within(2*time.Minute, twin.Follows(p.voter), p.voter.IsOK)
	})
}

func TestEntryTakesNoKeyAfterAReplacedOneHasComeBack(t *testing.T) {
	for name, hideFirst := range map[string]func(*pool) (show func()){
		"it was off": func(p *pool) func() {
			p.render1.Stop()
			return func() { p.render1.Start() }
		},
		"it was cut off from the leader": func(p *pool) func() {
			p.voter.AddVoter(sim.Provisioner)
			p.voter.AddVoter(sim.Provisioner)
			p.Cut(sim.Between(p.render1, p.voter))
			time.Sleep(5 * time.Minute)
			return p.Heal
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			p := newPool(s)
			show := hideFirst(p)
			twin := p.boot("render1")
			s.Within(comesBackWithin, p.holds(twin))

			s.Allow(conditions.OwnKeyRevoked.ID, conditions.InviteFailed.ID)
			show()
			s.Soon(p.render1.Is(formation.Solitary), p.voter.HasProblem(conditions.CannotReplace))
			p.render1.Stop()
			p.staysOut(twin.Reimage(), fleet.ObstacleContested)

			p.typeAdvice(0)
			s.Within(2*time.Minute, twin.Follows(p.voter), p.voter.IsOK)

			// The first machine's key counts against the new entry no more.
			p.render1.Start()
			s.During(3*time.Minute, p.voter.IsOK)
			p.render1.Stop()
		})
	}
}

func TestEntryThatHasChangedGetsNoNewKey(t *testing.T) {
	for obstacle, change := range map[fleet.Obstacle]func(*pool){
		fleet.ObstacleRelabeled: func(p *pool) { p.run(0, "label", "render1", "role=db") },
		fleet.ObstacleRenamed: func(p *pool) {
			p.render1.Restart(sim.Named("db1"))
			p.Soon(func() bool { return p.voter.Entry(p.render1).Name == "db1" })
		},
		fleet.ObstacleVoter: func(p *pool) {
			p.voter.AddVoter(sim.Provisioner)
			p.voter.MakeVoter(p.render1)
		},
	} {
		sim.Sub(t, string(obstacle), func(s *sim.Sim) {
			p := newPool(s)
			change(p)
			p.render1.Stop()
			next := p.boot("render1")
			p.staysOut(next, obstacle)
			s.Equal(p.usesSpent(), 1)

			// A label waits for its machine, which is off.
			p.typeAdvice(map[fleet.Obstacle]int{fleet.ObstacleRelabeled: 75}[obstacle])
			s.Within(2*time.Minute, next.Follows(p.voter), sim.Not(p.voter.HasProblem(conditions.CannotReplace)))
		})
	}
}

func TestNewLeaderWaitsForTheOldMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		s.Cut(sim.Around(p.render1))
		p.voter.Restart()
		twin := p.boot("render1")
		s.During(20*time.Second, p.holds(p.render1))

		s.Heal()
		p.render1.Restart()
		p.staysOut(twin, fleet.ObstacleRunning)
	})
}

// The machine has found the fleet by a beacon, so its join request has failed many times while the leader waited.
func TestMachineJoinsAsSoonAsItHasTheEntry(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(conditions.InviteFailed.ID, conditions.JoinFailing.ID)
		p := newPool(s)
		p.render1.Stop()
		for range 3 {
			p.voter.Restart()
			m := p.render1.Reimage()
			for deadline := time.Now().Add(time.Minute); !p.holds(m)() && time.Now().Before(deadline); {
				time.Sleep(50 * time.Millisecond) // Soon's steps are longer than the delay.
			}
			s.Within(200*time.Millisecond, m.Follows(p.voter))
			m.Stop()
		}
	})
}

func TestPoolMachineGetsAVoteOnlyWithItsKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		plain := p.voter.AddLearner()
		genuineKey := p.render1.Key().String()
		p.render1.Stop()
		other := p.boot("render1")
		s.Soon(other.Follows(p.voter))

		p.run(4, "promote", other.ID(), "--yes")
		p.run(4, "promote", plain.Name, "render1", "--yes")
		p.run(4, "promote", "render1", "--key="+genuineKey)
		s.Refused(p.voter.Do(api.Promote.With(api.PromoteRequest{ID: other.ID()}))) // as the web page asks
		s.Equal(p.voter.View().CountRole(fleet.RoleLearner), 2)

		p.run(0, "promote", "render1", "--key="+other.Key().String())
		p.run(0, "promote", plain.Name, "render1")
		s.Soon(other.VotesWith(p.voter), plain.VotesWith(p.voter))
	})
}

func TestOnlyThePoolsValidInviteTakesAnEntry(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(conditions.InviteFailed.ID)
		p := newPool(s)
		p.render1.Stop()
		s.Must(p.voter.AutoApprove(time.Hour))

		// A machine that claims the pool's id with another invite.
		otherPool := p.voter.PoolInvite("build")
		plain, err := invite.Parse(sim.Ask(p.voter, api.CreateInvite,
			api.InviteRequest{Seconds: 3600, Uses: 9, Labels: p.invite.Labels}).Invite)
		s.Must(err)
		plain.Labels = p.invite.Labels
		for _, inv := range []invite.Invite{*otherPool, *plain} {
			honest := s.Start(sim.Named("render1"), sim.Joining(&inv))
			s.Soon(honest.Follows(p.voter))

			inv.Labels, inv.Pool = p.invite.Labels, true
			forger := s.Start(sim.Named("render1"), sim.Joining(&inv))
			s.Equal(forger.ID(), p.render1.ID())
		}
		p.voter.SendJoinRequest(p.render1.ID(), sim.Key(1), sim.Addr(100))
		s.During(2*time.Minute, p.holds(p.render1))

		p.run(0, "invite", "revoke", p.invite.ID())
		p.boot("render1")
		s.During(2*time.Minute, p.holds(p.render1))

		// Another invite with the same labels is for the same pool.
		p.invite = p.voter.PoolInvite("render")
		s.Within(comesBackWithin, p.holds(p.boot("render1")))
	})
}

func TestTwinsThatBootTogetherGetOneEntry(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		first, second := p.boot("render2"), p.boot("render2")
		s.Soon(p.voter.Lists(first))
		if p.holds(second)() {
			first, second = second, first
		}
		p.staysOut(second, fleet.ObstacleRunning)
		s.Now(first.Follows(p.voter))
	})
}

func TestPoolMachineWaitsForItsName(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow(conditions.InviteFailed.ID, conditions.JoinFailing.ID)
		p := newPool(s)
		p.render1.Stop()
		s.Must(p.voter.AutoApprove(time.Hour))

		var name atomic.Value
		name.Store("localhost.localdomain")
		m := s.Start(sim.Joining(p.invite), func(c *node.Config) {
			c.HostName = func() string { return name.Load().(string) }
		})
		s.During(10*time.Minute, sim.Not(p.voter.Lists(m)))
		s.Now(m.Reports(conditions.InviteFailed.ID))

		time.Sleep(4 * time.Second) // between two updates of the node's status
		name.Store("render1")
		s.Within(3*time.Second, m.Follows(p.voter)) // The leader may need the rest of comesBackWithin for its ping.
		s.Equal(m.ID(), p.render1.ID())
	})
}

func TestRefusedTwinJoinsOnceItHasItsOwnName(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		twin := p.boot("render1")
		p.staysOut(twin, fleet.ObstacleRunning)
		twin.Restart(sim.Named("render2"), sim.Joining(p.invite))
		s.Within(comesBackWithin, twin.Follows(p.voter), p.voter.IsOK, p.holds(p.render1))
	})
}

func TestLogNamesTheMachineOfAReplacedKey(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		p := newPool(s)
		action := fleet.NewCommand(fleet.Audit{What: "marker"}, p.render1.Key().String(), time.Now().Unix())
		_, err := p.voter.Propose(s.Context(), action)
		s.Must(err)
		s.Soon(p.render1.Reimage().Follows(p.voter))

		entries := sim.Ask(p.voter, api.GetAudit, api.None{}).Entries
		at := slices.IndexFunc(entries, func(e api.AuditEntry) bool { return e.Did == "marker" })
		s.Equal(entries[at].ByName, "render1")
	})
}
