package attacks

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/test/sim"
)

// remembered returns what a machine itself holds about a member. It does not ask the leader.
func remembered(holder, member *sim.Machine) api.MemberStatus {
	query := api.MachineQuery{Names: []string{member.ID()}, Facts: []string{api.AllFacts}, Own: true}
	list := sim.Ask(holder, api.ListFullMachines, query)
	if len(list.Members) == 0 {
		return api.MemberStatus{}
	}
	return list.Members[0]
}

func hasFact(holder, member *sim.Machine, name, value string) sim.Check {
	return func() bool { return remembered(holder, member).Facts[name] == value }
}

// report sends facts with a member's key.
func report(leader, member *sim.Machine, facts wire.Facts) error {
	client := leader.Connect(member.PrivateKey(), member.Addr)
	defer client.Close()
	return client.Do(api.ReportFacts.With(facts))
}

func TestVotersRememberAnOfflineMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		laptop := a.AddLearner()
		laptop.Stop()
		s.Must(report(a, laptop, wire.Facts{"model": "T14"}))
		left := time.Now()
		knows := func(voter *sim.Machine) sim.Check {
			return func() bool {
				heard := voter.StatusOf(laptop).HeardMS
				exact := heard != nil && (time.Since(left)-time.Duration(*heard)*time.Millisecond).Abs() < 5*time.Second
				return exact && hasFact(voter, laptop, "model", "T14")()
			}
		}
		s.Within(2*time.Minute, knows(a), knows(b), knows(c))

		for _, voter := range []*sim.Machine{a, b, c} {
			voter.Stop()
		}
		time.Sleep(48 * time.Hour)
		s.Now(knows(a.Start())) // It has no leader, and no other voter to ask.
		leader := s.Leader(a, b.Start(), c.Start())

		// The voters were away too, so the laptop may have been on all the time.
		s.Equal(len(sim.Ask(leader, api.ListStale, api.StaleRequest{ForMS: time.Hour.Milliseconds()}).IDs), 0)

		late := leader.AddLearner()
		s.Now(sim.Not(hasFact(late, laptop, "model", "T14")))
		leader.MakeVoter(late)
		s.Within(2*time.Minute, knows(late))

		late.Restart()
		s.Soon(late.VotesWith(leader))
		file := late.Path(statedir.FactsFile)
		saved := func() bool { _, err := os.Stat(file); return err == nil }
		s.Now(saved)
		s.Must(leader.Demote(late))
		s.Soon(sim.Not(saved))
	})
}

func TestFactsSurviveAPowerCut(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, laptop := s.Pair()
		laptop.Stop()
		s.Must(report(voter, laptop, wire.Facts{"model": "T14"}))
		time.Sleep(12 * time.Minute)

		// A simulated crash still saves the file, so put back what the disk had before.
		saved, err := os.ReadFile(voter.Path(statedir.FactsFile))
		s.Must(err)
		voter.Crash()
		s.WriteFile(voter.Path(statedir.FactsFile), string(saved))
		s.Now(hasFact(voter.Start(), laptop, "model", "T14"))

		voter.Stop()
		s.WriteFile(voter.Path(statedir.FactsFile), string(saved[:len(saved)/2]))
		s.Now(hasFact(voter.Start(), laptop, "model", "")) // A damaged file does not stop the node.
	})
}

func TestHostileFactsAreRefusedAndCauseNoCommit(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, hacked := s.Pair()
		hacked.Stop()
		revision := leader.View().Revision()
		for i := range 50 {
			s.Must(report(leader, hacked, wire.Facts{"load": fmt.Sprint(i), fmt.Sprint("new-", i): "x"}))
			time.Sleep(time.Second)
		}

		many, large := wire.Facts{}, wire.Facts{}
		for i := range wire.MaxFacts {
			many[fmt.Sprint("a", i)], many[fmt.Sprint("b", i)] = "x", "x"
			large[fmt.Sprint("a", i)] = strings.Repeat("x", 100)
		}
		for _, facts := range []wire.Facts{
			many, large, {"a": strings.Repeat("x", 101)}, {strings.Repeat("a", 33): "x"}, {"": "x"},
			{"a": "\x1b[2J"}, {"a": "x\ny"}, {"a": "\u202e"}, {"a": "\u009b"}, {"\x1b": "x"}, {"a b": "x"},
		} {
			s.Equal(s.Refused(report(leader, hacked, facts)), wire.CodeMalformed)
		}
		s.Now(hasFact(leader, hacked, "load", "49"))
		s.Equal(len(remembered(leader, hacked).Facts), 2) // Reports do not add up.
		if _, err := os.Stat(leader.Path(statedir.FactsFile)); err == nil {
			s.Errorf("a report was written to the disk")
		}
		s.Equal(leader.View().Revision(), revision)
	})
}

// pacectl refuses these too, but another client may not.
func TestFleetRefusesFactsInPlaceOfLabels(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder()
		digest := strings.Repeat("a", 64)
		edit := fleet.LabelEdit{Machines: []string{leader.ID()}, Assign: map[string]string{"os": "linux"}}
		_, err := leader.Propose(s.Context(), fleet.Command{Payload: fleet.Label{LabelEdit: edit}, At: 1})
		s.Must(err)

		for name, command := range map[string]func(key string) fleet.Command{
			"label": func(key string) fleet.Command {
				edit := fleet.LabelEdit{Machines: []string{leader.ID()}, Assign: map[string]string{key: "linux"}}
				return fleet.Command{Payload: fleet.Label{LabelEdit: edit}, At: 1}
			},
			"push": func(key string) fleet.Command {
				add := fleet.AddPush{Push: release(digest, fleet.Selector{leader.ID(), key + "=linux"}, "")}
				return fleet.Command{Payload: add, At: 1}
			},
			"canary": func(key string) fleet.Command {
				return fleet.Command{Payload: fleet.AddPush{Push: release(digest, nil, key+"=linux")}, At: 1}
			},
			"secret": func(key string) fleet.Command {
				secret := fleet.Secret{Name: "token", To: []string{key + "=linux"}, Serial: 1, Digest: digest}
				return fleet.Command{Payload: fleet.SetSecret{Secret: secret}}
			},
		} {
			if control := leader.View().Try(command("os")); control.Err != "" {
				s.Errorf("%s: a label is refused: %s", name, control.Err)
			}
			if leader.View().Try(command("facts.os")).Err == "" {
				s.Errorf("%s: a fact is accepted", name)
			}
		}
	})
}

func release(digest string, only fleet.Selector, canary string) fleet.Push {
	return fleet.Push{
		Bundle: fleet.Bundle{Serial: 1, Digest: digest, Size: 1},
		Policy: fleet.Policy{Canary: canary, MaxFailures: 1}, Only: only, Unix: true, Windows: true,
	}
}

func TestFactThatKeepsChangingIsReportedOnceAnHour(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		s.Allow("state-dir-nearly-full")
		leader, learner := s.Pair()
		s.Soon(sim.Not(hasFact(leader, learner, "disk-free", "")))

		reports := 0
		for i := range 36 { // three hours
			before := remembered(leader, learner).Facts["disk-free"]
			if i%2 == 0 {
				learner.BreakDisk(sim.DiskFault{"space"})
			} else {
				learner.FixDisk()
			}
			time.Sleep(5 * time.Minute)
			if remembered(leader, learner).Facts["disk-free"] != before {
				reports++
			}
		}
		if reports < 3 || reports > 15 {
			s.Errorf("the leader got %d reports", reports)
		}
	})
}
