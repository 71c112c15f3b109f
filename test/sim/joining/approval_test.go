package joining

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/node"
	"pace-node/internal/util/display"
	"pace-node/test/sim"
)

// waiting starts a fleet of one and a machine that waits for its approval.
func waiting(s *sim.Sim, options ...sim.Option) (leader, joiner *sim.Machine) {
	s.Helper()
	leader, joiner = s.Founder(), s.Start(options...)
	s.Within(5*time.Second, joiner.WaitsAt(leader))
	return leader, joiner
}

func TestApprovalArrivesAtOnce_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		own := b.FleetID()
		s.During(15*time.Minute, b.Asks(a), b.WaitsAt(a), b.Healthy)
		s.Now(a.Reports("enrollment-requests-waiting"))

		s.Must(a.Approve(b))
		s.Within(100*time.Millisecond, b.Follows(a))
		s.Equal(a.Entry(b).Name, b.Name)
		s.Contains(b.Archived(own), statedir.ConsensusDir)
		s.Equal(s.Refused(b.Do(api.ListJoins.With(api.None{})), a.Endpoint()), wire.CodeNotLeader)
		s.Within(2*time.Second, a.Clears("enrollment-requests-waiting"))
	})
}

func TestOnlyVotersNoteAnArrival(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		b.Stop()
		s.Must(a.Approve(b))
		learner := a.AddLearner()
		s.Equal(a.StatusOf(b).Arrived, false)
		shared := learner.View().Digest()

		b.Start()
		s.Soon(b.Follows(a), sim.Agree(learner, a))
		s.Equal(a.StatusOf(b).Arrived, true)
		s.Equal(learner.View().Digest(), shared)
	})
}

func TestRejectedMachineWaitsAnHour(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		s.Must(a.Reject(b.ID()))
		s.Within(time.Second, b.Is(formation.Solitary))
		s.During(10*time.Minute, b.Is(formation.Solitary))
		b.Restart()
		s.During(49*time.Minute, b.Is(formation.Solitary))
		s.Within(3*time.Minute, b.WaitsAt(a))
		s.Equal(a.Metric("pace_enrollment_requests_total"), 2)
	})
}

func TestRejectedMachineSaysSoAndNeedsAnInvite(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const rejected = "join-rejected"
		a, b := waiting(s)
		s.Must(a.Reject(b.ID()))
		s.Refused(a.Approve(b), "rejected", "pacectl invite")
		s.Now(sim.Not(a.Lists(b)), b.Reports(rejected, display.ShortID(a.FleetID())))
		b.Restart()
		s.Now(b.Reports(rejected))

		b.Restart(sim.InvitedBy(a))
		s.Within(2*time.Second, b.Follows(a), b.Clears(rejected))

		s.Must(b.Leave())
		b.Restart(sim.Defaults)
		s.Now(b.Clears(rejected))
	})
}

func TestApprovalSaysJoinedOnlyOfAMachineThatHas(t *testing.T) {
	for name, meanwhile := range map[string]func(*sim.Machine){
		"waiting":   nil,
		"stopped":   (*sim.Machine).Stop,
		"power cut": (*sim.Machine).Crash,
		"withdrawn": func(m *sim.Machine) { m.Leave() },
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			a, b := waiting(s)
			if meanwhile != nil {
				meanwhile(b)
			}
			done := sim.Ask(a, api.Approve, api.JoinRef{ID: b.ID(), Key: b.Key()})
			s.Equal(strings.Contains(done.Text, "has joined"), meanwhile == nil)
			s.Equal(a.StatusOf(b).Arrived, meanwhile == nil)
		})
	}
}

func TestBothSidesDropARequestAfterTenSilentMinutes(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		s.Cut(sim.Everywhere)
		s.During(9*time.Minute, b.Asks(a), b.WaitsAt(a))
		s.Within(65*time.Second, b.Is(formation.Solitary))
		s.Within(2*time.Minute, sim.Not(b.WaitsAt(a)))
		s.Equal(b.Metric("pace_formation_joins_abandoned_total"), 1)
		s.Equal(a.Metric("pace_enrollment_requests_expired_total"), 1)

		s.Heal()
		s.Within(2*time.Minute, b.WaitsAt(a))
	})
}

func TestRequestSurvivesRestarts(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		a.Stop()
		time.Sleep(20 * time.Second)
		a.Start()
		s.Within(6*time.Second, b.WaitsAt(a))

		a.Stop()
		a.Addr = sim.Addr(100)
		a.Start()
		s.Within(20*time.Second, b.WaitsAt(a))

		b.Restart()
		time.Sleep(3 * time.Second)
		s.Equal(len(a.Requests().Rows), 1)
		s.Must(a.Approve(b))
		s.Within(time.Second, b.Follows(a))
	})
}

func TestAutoApprove_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		const open = "enrollment-window-open"
		a, b := waiting(s)
		s.Refused(a.AutoApprove(0))
		s.Refused(a.AutoApprove(24*time.Hour + time.Second))

		s.Must(a.AutoApprove(time.Minute))
		end := time.Now().Add(time.Minute)
		s.Within(time.Second, b.Follows(a), a.Reports(open))
		s.Within(5*time.Second, s.Start().Follows(a))
		s.Equal(a.Status().Window.Armed, true)
		s.Equal(b.Status().Window.AskOn, a.Name)

		s.During(time.Until(end), a.Reports(open))
		s.Within(time.Second, a.Clears(open))
		late := s.Founder()
		s.During(time.Minute, late.WaitsAt(a))
	})
}

func TestPreApprovalOfAWaitingMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s)
		s.Must(a.PreApprove(b.ID(), b.Key()))
		s.Within(time.Second, b.Follows(a))
		s.Equal(len(a.Fleet().PreApprove), 0)
	})
}

func TestRequestShowsAMemberWithTheSameName(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, member := s.Pair()
		time.Sleep(5 * time.Minute)
		joiner := s.Start(sim.Named(member.Name))
		minutesOffline := func() time.Duration {
			s.Soon(joiner.WaitsAt(a))
			clash := a.RequestOf(joiner).NameTakenBy
			s.Now(func() bool { return clash != nil && clash.ID == member.ID() && clash.HeardMS != nil })
			return (time.Duration(*clash.HeardMS) * time.Millisecond).Round(time.Minute)
		}
		s.Equal(minutesOffline(), "0s")

		member.Stop()
		time.Sleep(5 * time.Minute)
		joiner.Restart()
		time.Sleep(3 * time.Second)
		s.Equal(minutesOffline(), 5*time.Minute)
	})
}

func TestNameFollowsTheHostName(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		var name atomic.Value
		name.Store("ubuntu")
		a, b := waiting(s, func(c *node.Config) { c.HostName = func() string { return name.Load().(string) } })
		name.Store("web1")
		s.Soon(func() bool { return a.RequestOf(b).Name == "web1" })
		a.Enroll(b)
		name.Store("web2")
		s.Soon(func() bool { return a.Entry(b).Name == "web2" })
	})
}

func TestWaitingMachineRestartsWithANewNameAndAddress(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := waiting(s, sim.Named("ubuntu"))
		b.Stop()
		b.Addr = sim.Addr(100)
		b.Start(sim.Named("web1"))
		s.Soon(func() bool { return a.RequestOf(b).Name == "web1" })
		s.Equal(a.RequestOf(b).Endpoint, b.Endpoint())
		a.Enroll(b)
	})
}

func logTo(log *sim.Log) sim.Option {
	return func(c *node.Config) { c.Logger = slog.New(host.NewStderr(log, slog.LevelInfo, "text")) }
}

func TestLogOfAJoinIsShortAndPlain(t *testing.T) {
	for name, option := range map[string]sim.Option{"defaults": sim.Defaults, "own helper": sim.Provisioner} {
		sim.Sub(t, name, func(s *sim.Sim) {
			var leaderLog, joinerLog sim.Log
			a, b := s.Founder(sim.Provisioner, logTo(&leaderLog)), s.Start(option, logTo(&joinerLog))
			time.Sleep(time.Minute)
			a.Enroll(b)
			time.Sleep(3 * time.Minute)

			lines := joinerLog.Lines()
			text := strings.Join(lines, "\n")
			tooLong := slices.ContainsFunc(lines, func(line string) bool { return len(line) > 120 })
			if len(lines) > 8 || tooLong || strings.Contains(text, "=") {
				s.Errorf("want at most 8 short lines without attributes:\n%s", text)
			}
			s.Contains(text, b.Port.ListenerAddr().String(), b.Port.ReplyAddr().String(), "pacectl approve", a.Name)
			s.Equal(lines, joinerLog.Lines(" INFO "))
			s.Equal(leaderLog.Lines(), leaderLog.Lines(" INFO "))
			s.Contains(fmt.Sprint(leaderLog.Lines()), b.Name)
		})
	}
}
