package recovery

// A voter whose full disk has delayed its demotion or departure has the last copy of the secrets once the other voters
// are lost.

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/formation"
	"pace-node/test/sim"
)

// newVoters returns three voters that have a secret. The first one leads.
func newVoters(s *sim.Sim) (x *shops, a, b, c *sim.Machine) {
	x = newShops(s)
	s.Allow("own-key-revoked")
	a = x.voter
	b, c = a.MakeVoter(x.addLearner(a)), a.MakeVoter(x.addLearner(a))
	x.setSecret(a, "password")
	s.Soon(sim.Agree(a, b, c), holdsSecrets(b), holdsSecrets(c))
	return x, a, b, c
}

// demotions take the vote of a machine whose disk is full, and return that machine. a leads.
var demotions = map[string]func(s *sim.Sim, a, b, c *sim.Machine) *sim.Machine{
	"demoted": func(s *sim.Sim, a, _, c *sim.Machine) *sim.Machine {
		c.BreakDisk(sim.DiskFull)
		s.Must(a.Demote(c))
		return c
	},
	"the leader demotes itself": func(s *sim.Sim, a, _, _ *sim.Machine) *sim.Machine {
		a.BreakDisk(sim.DiskFull)
		s.Must(a.Demote(a))
		return a
	},
	"three voters down to one": func(s *sim.Sim, a, b, c *sim.Machine) *sim.Machine {
		s.Must(a.Demote(b))
		s.Soon(b.Is(formation.Learner))
		c.BreakDisk(sim.DiskFull)
		s.Must(a.Demote(c))
		return c
	},
	"demoted while off": func(s *sim.Sim, a, _, c *sim.Machine) *sim.Machine {
		c.Stop()
		s.Must(a.Demote(c))
		c.Start().BreakDisk(sim.DiskFull)
		return c
	},
}

func TestDemotedVoterKeepsTheLastCopyOfTheSecrets(t *testing.T) {
	for name, demote := range demotions {
		sim.Sub(t, name, func(s *sim.Sim) {
			_, a, b, c := newVoters(s)
			last := demote(s, a, b, c)
			s.Within(2*time.Minute, last.Reports(moveRefused))
			stopAllBut(s, last)

			last.FixDisk()
			s.During(2*time.Minute, holdsSecrets(last))
			last.Restart()
			s.During(time.Minute, holdsSecrets(last))
			s.Must(last.Recover())
			s.During(2*time.Minute, last.Leads)
			s.Equal(len(secretsOf(last)), 1)
		})
	}
}

func stopAllBut(s *sim.Sim, last *sim.Machine) {
	for _, m := range s.Running() {
		if m != last {
			m.Stop()
		}
	}
}

func TestDemotionEndsOnceTheLeaderIsBack_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		_, a, b, c := newVoters(s)
		demotions["demoted"](s, a, b, c)
		s.Within(time.Minute, c.Reports(moveRefused))
		stopAllBut(s, c)
		c.FixDisk()
		s.During(2*time.Minute, c.Is(formation.Voter))

		a.Start()
		b.Start()
		s.Within(2*time.Minute, c.Is(formation.Learner), sim.Not(holdsSecrets(c)))
	})
}

func TestDelayedRecoveryEndsOnceTheLeaderIsBack(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		_, a, b, c := newVoters(s)
		demotions["demoted"](s, a, b, c)
		s.Within(time.Minute, c.Reports(moveRefused))
		stopAllBut(s, c)
		time.Sleep(70 * time.Second)
		s.Refused(c.Recover(), "not finished")

		leader := s.Leader(a.Start(), b.Start())
		c.FixDisk()
		s.Within(3*time.Minute, c.Is(formation.Learner), c.Follows(leader))
		s.Now(inEpoch(c, 0))
	})
}

func TestRecoveryCancelsADelayedDeparture(t *testing.T) {
	for _, how := range []string{"leave", "leave --force", "remove", "remove while off"} {
		sim.Sub(t, how, func(s *sim.Sim) {
			_, a, _, c := newVoters(s)
			c.BreakDisk(sim.DiskFull)
			switch how {
			case "leave":
				s.Refused(c.Leave())
			case "leave --force":
				s.Refused(c.ForceLeave())
			case "remove":
				s.Must(a.Remove(c))
			case "remove while off":
				c.Stop()
				c.FixDisk()
				s.Must(a.Remove(c))
				c.Start().BreakDisk(sim.DiskFull)
			}
			s.Within(2*time.Minute, c.Reports(moveRefused))
			stopAllBut(s, c)
			time.Sleep(70 * time.Second)

			s.Refused(c.Recover(), "not finished")
			c.FixDisk()
			s.Within(2*time.Minute, c.Leads, inEpoch(c, 1))
			s.During(3*time.Minute, c.Leads, inEpoch(c, 1))
			// A removed machine deletes its secrets as soon as it learns of its removal.
			s.Equal(len(secretsOf(c)) == 1, strings.HasPrefix(how, "leave"))
		})
	}
}

// failToLeave returns a voter that has failed to leave. Its disk has room again, but only since the others are lost.
func failToLeave(s *sim.Sim, force bool) (a, b, c *sim.Machine) {
	_, a, b, c = newVoters(s)
	c.BreakDisk(sim.DiskFull)
	if force {
		s.Refused(c.ForceLeave())
	} else {
		s.Refused(c.Leave())
	}
	stopAllBut(s, c)
	c.FixDisk()
	s.During(2*time.Minute, c.Is(formation.Voter), holdsSecrets(c))
	return a, b, c
}

func TestVoterThatFailedToLeaveKeepsTheLastCopyOfTheSecrets(t *testing.T) {
	for name, force := range map[string]bool{"leave": false, "leave --force": true} {
		sim.Sub(t, name, func(s *sim.Sim) {
			_, _, c := failToLeave(s, force)
			s.Must(c.Recover())
			s.During(2*time.Minute, c.Leads)
			s.Equal(len(secretsOf(c)), 1)
		})
	}
}

func TestVoterThatFailedToLeaveCanStillLeave(t *testing.T) {
	sim.Sub(t, "the leader is back", func(s *sim.Sim) {
		a, b, c := failToLeave(s, false)
		a.Start()
		b.Start()
		s.Within(2*time.Minute, sim.Not(c.Is(formation.Voter)), sim.Not(holdsSecrets(c)))
	})
	sim.Sub(t, "the operator insists", func(s *sim.Sim) {
		_, _, c := failToLeave(s, true)
		s.Must(c.ForceLeave())
		s.Soon(c.Is(formation.Solitary), sim.Not(holdsSecrets(c)))
	})
}
