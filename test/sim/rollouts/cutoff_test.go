package rollouts

import (
	"context"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/wire"
	"pace-node/internal/planner"
	"pace-node/internal/system/process"
	"pace-node/test/sim"
)

// runProcess runs the command of "pacectl run".
func (h *host) runProcess(_ context.Context, command process.Command) (process.Result, error) {
	h.site.mu.Lock()
	defer h.site.mu.Unlock()
	h.commands = append(h.commands, command)
	return process.Result{}, nil
}

func (s *site) wantNoAdviceToRecover(voter *host, cause string) {
	s.Helper()
	s.until(patience, voter.Reports("consensus-leader-silent", cause))

	status := s.startCommand(voter, cli.Env{}, "status")
	s.until(patience, status.hasExited)
	refusal := voter.Do(api.Pause.With(api.None{}))
	s.Equal(s.Refused(refusal), wire.CodeNotLeader)

	for _, advice := range []string{status.stdout.String(), refusal.Error()} {
		s.Contains(advice, cause)
		s.Equal(strings.Contains(advice, "recover"), false)
	}
}

func TestRunRepairsAVoterThatABundleHasCutOff(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		s.Allow("") // A voter without a leader has reason to warn.
		var closed atomic.Pointer[host]
		s.TCP.Firewall(func(_ netip.Addr, to netip.AddrPort) bool {
			return closed.Load() != nil && closed.Load().Addr == to.Addr()
		})

		// Reverting does not remove the rule, and the restart ends the connections that it had spared.
		s.push(change{name: "firewall", apply: func(h *host) error { closed.Store(h); return nil }})
		voter := s.waitForStart("firewall", 1)
		s.until(patience, func() bool { return closed.Load() != nil })
		voter.Restart()
		s.wantNoAdviceToRecover(voter, "6680")

		s.push(v2)
		s.until(patience, func() bool { // The leader learns the cause with its next probe.
			return strings.Contains(s.wantState(planner.Missing, voter), "6680") &&
				strings.Contains(s.wantProgress(planner.Waiting), "6680")
		})
		_, err := sim.SendOrder(s.leader().Machine, voter.Machine, api.OrderApply, api.AttemptRequest{})
		s.Equal(s.Refused(err), wire.CodeRosterNotApplied)

		s.wantExit(s.pacectl("run", voter.Name, "--key="+s.key.File, "--", "open-ports"), 0)
		s.locked(func() { s.Equal(len(voter.commands), 1) })
		closed.Store(nil)
		s.wantState(planner.UpToDate, s.hosts...)

		// Control: once it hears the leader, no other voter can make it run anything.
		for _, other := range s.hosts {
			_, err := sim.SendOrder(other.Machine, voter.Machine, api.OrderRun, messages.RunOrder{})
			s.Equal(err == nil, other == s.leader())
		}
	})
}

func TestRunReachesAVoterThatCannotLearnTheNewLeader_Race(t *testing.T) {
	run(t, 3, 0, func(s *site) {
		s.Allow("") // A voter without a leader has reason to warn.
		first, second, voter := s.hosts[0], s.hosts[1], s.hosts[2]
		voter.BreakDisk(sim.DiskReadOnly)
		first.HandOver(second.Machine)
		s.wait(time.Minute)

		s.wantNoAdviceToRecover(voter, "could not write")
		s.wantExit(s.pacectl("run", voter.Name, "--key="+s.key.File, "--", "remount"), 0)
		voter.FixDisk()
		s.until(patience, voter.LedBy(second.Machine))
	})
}
