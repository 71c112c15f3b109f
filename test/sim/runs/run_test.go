// Package runs tests how a signed command reaches the machines of a fleet.
package runs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/cli/runclient"
	executorrun "pace-node/internal/executor/run"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/node"
	"pace-node/internal/system/process"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/suggest"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

// site is a fleet with an operator's key. On its machines, a command takes a while and prints output.
type site struct {
	*sim.Sim
	key   bundletest.Key
	entry *sim.Machine // the voter that the workstation talks to

	entryAPI atomic.Pointer[api.Caller] // nil while that voter reboots

	takes   time.Duration
	output  []byte // at the end
	stdout  []byte // at once, and only if the job copies it
	failsOn string
	reboots bool // the command starts a shutdown

	mu         sync.Mutex
	starts     []string // machines' names
	signatures int
	power      map[string]*power // by machine name
}

func run(t *testing.T, voters, learners int, f func(*site)) {
	sim.Run(t, func(base *sim.Sim) {
		s := &site{Sim: base, key: bundletest.NewKey(t), power: map[string]*power{}}
		leader := s.trust(s.Founder(s.system))
		s.entry = leader
		for range voters - 1 {
			s.entry = s.trust(leader.AddVoter(s.system))
		}
		for range learners {
			s.trust(leader.AddLearner(s.system))
		}
		f(s)
	})
}

func (s *site) trust(m *sim.Machine) *sim.Machine {
	s.Must(trust.Locate(m.Dir).Trust(s.Context(), s.key.Public))
	return m
}

func (s *site) system(c *node.Config) {
	name := c.Settings.Name
	system := s.powerOf(name)
	c.Bundles.Power = system
	c.Bundles.Exec = func(context.Context, string, []string, io.Writer) error { return nil }
	c.Bundles.RunProcess = func(ctx context.Context, command process.Command) (process.Result, error) {
		s.mu.Lock()
		s.starts = append(s.starts, name)
		takes, output, fails := s.takes, s.output, s.failsOn == name
		system.shuttingDown.Store(s.reboots)
		if command.StdoutLog != nil {
			_, _ = command.StdoutLog.Write(s.stdout)
		}
		s.mu.Unlock()

		switch {
		case !async.Sleep(ctx, min(takes, command.Timeout)):
			return process.Result{End: process.Canceled}, nil
		case takes > command.Timeout:
			return process.Result{End: process.TimedOut}, nil
		case fails:
			return process.Result{Exit: errors.New("broken")}, nil
		}
		return process.Result{Stderr: output}, nil
	}
}

// PublicKey and Sign make the site a key that counts how often it is asked.
func (s *site) PublicKey() ssh.PublicKey { return s.key.Signer.PublicKey() }

func (s *site) Sign(random io.Reader, data []byte) (*ssh.Signature, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.signatures++
	return s.key.Signer.Sign(random, data)
}

// job selects machines, or else all.
func (s *site) job(machines ...*sim.Machine) runclient.Job {
	if len(machines) == 0 {
		machines = s.Machines
	}
	s.connect()
	workstation := &client.Client{Node: s.askEntry, DialLeader: s.dialLeader}
	job := runclient.Job{Key: s, Fleet: s.entry.FleetID(), Argv: []string{"uname", "-r"}, Timeout: time.Hour}
	for _, m := range machines {
		job.Machines = append(job.Machines, s.entry.StatusOf(m))
	}

	job.Send = func(ctx context.Context, request api.Request) ([]byte, error) {
		answer, err := workstation.Send(ctx, request)
		if len(answer) > wire.MaxAnswer {
			s.Errorf("an answer has %d bytes", len(answer))
		}
		return answer, err
	}
	return job
}

func (s *site) dialLeader(ctx context.Context, _ api.Request, endpoint string) (api.Caller, error) {
	hub := transport.NewHub(transport.HubConfig{Key: s.entry.PrivateKey(), Dialer: s.TCP.Dialer(s.entry.Addr)})
	s.Cleanup(hub.Close)
	session, err := hub.Dial(ctx, endpoint, nil)
	if err != nil {
		return nil, &api.NoAnswerError{Where: endpoint, Err: err}
	}
	return client.Node(session, endpoint), nil
}

// ends runs a job, and checks the outcomes, which want lists in the job's order.
func (s *site) ends(job runclient.Job, want string) []api.RunMachine {
	s.Helper()
	results, err := job.Run(s.Context())
	s.Must(err)

	var outcomes []string
	for _, result := range results {
		outcomes = append(outcomes, string(result.Outcome))
		s.Equal(result.Reason == "", result.Outcome == api.RunSucceeded)
	}
	if got := strings.Join(outcomes, ", "); got != want {
		s.Fatalf("got %s, want %s\n%.2000s", got, want, sim.JSON(results))
	}
	return results
}

// started checks where a command has started since the last call.
func (s *site) started(want string) {
	s.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Equal(strings.Join(slices.Sorted(slices.Values(s.starts)), " "), want)
	s.starts = nil
}

// during runs a job in the background, and calls event after a while.
func (s *site) during(job runclient.Job, want string, after time.Duration, event func()) {
	var workstation sync.WaitGroup
	workstation.Go(func() { s.ends(job, want) })
	time.Sleep(after)
	event()
	workstation.Wait()
}

func TestEachMachineHasAResult_Race(t *testing.T) {
	run(t, 1, 3, func(s *site) {
		s.entry.AddLearner(s.system) // It trusts no key.
		s.trust(s.entry.AddLearner(s.system, sim.ProvisionMode("never")))
		s.failsOn = "m02"
		off := s.Machines[3]
		off.Stop()
		s.Soon(func() bool { return s.entry.StatusOf(off).Status == api.Offline })

		s.ends(s.job(), "succeeded, succeeded, failed, not run, not run, not run")
		s.started("m00 m01 m02")
		log := sim.Ask(s.entry, api.GetFullAudit, api.None{}).Entries
		s.Contains(log[len(log)-1].What, "uname -r")
		s.Equal(log[len(log)-1].Signer, s.key.Public.Fingerprint())
	})
}

func TestHangingCommandTimesOut_Quick(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.takes = 24 * time.Hour
		job := s.job()
		job.Timeout = 2 * time.Minute
		s.ends(job, "failed, failed")
		s.started("m00 m01")
	})
}

func TestLargeOutputsArriveWhole(t *testing.T) {
	run(t, 1, 12, func(s *site) {
		s.output = bytes.Repeat([]byte{0}, executorrun.MaxOutput)
		for _, result := range s.ends(s.job(), strings.Repeat("succeeded, ", 12)+"succeeded") {
			s.Equal(result.Output == string(s.output), true)
		}
		s.Equal(len(s.starts), 13)

		// In a large job, each output is first left out, and fetched by a second request.
		job := s.job()
		job.Machines = append(job.Machines, absentees(100)...)
		results, err := job.Run(s.Context())
		s.Must(err)
		for _, result := range results[:13] {
			s.Equal(result.Output == string(s.output), true)
		}
	})
}

func TestBatchesOutlastTheSignatureAndStopAfterAFailure(t *testing.T) {
	run(t, 1, 4, func(s *site) {
		job := s.job()
		job.Batch = 1
		s.ends(job, "succeeded, succeeded, succeeded, succeeded, succeeded")
		s.started("m00 m01 m02 m03 m04")
		s.Equal(s.signatures, 1)

		s.takes = 4 * time.Minute
		s.failsOn = "m03"
		s.ends(job, "succeeded, succeeded, succeeded, failed, not run")
		s.started("m00 m01 m02 m03")
	})
}

func TestLeaderChangeRunsNothingTwice_Quick(t *testing.T) {
	// The leader dies before its first answer, or while pacectl watches. Its own command is last in the second batch.
	for _, after := range []time.Duration{500 * time.Millisecond, 5 * time.Second} {
		run(t, 3, 1, func(s *site) {
			s.takes = 3 * time.Minute // By then, the next leader knows that the first is offline.
			leader := s.Machines[0]
			job := s.job(s.Machines[1], s.Machines[3], s.Machines[2], leader)
			job.Batch = 2
			s.during(job, "succeeded, succeeded, succeeded, not run", after, leader.Crash)
			s.started("m01 m02 m03")
		})
	}
}

func TestRebootHappensOnce(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.takes = time.Minute
		returns, staysOff := s.Machines[1], s.Machines[2]

		// They stop before their first answer, so the workstation sends the signed command again.
		s.during(s.job(), "succeeded, unknown, unknown", 500*time.Millisecond, func() {
			staysOff.Stop()
			returns.Crash()
			returns.Start()
		})
		staysOff.Start()
		time.Sleep(time.Minute)
		s.started("m00 m01 m02")
	})
}

func TestInterruptedWorkstationSaysWhatMayHaveRun(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.takes = time.Minute
		ctx, cancel := context.WithTimeout(s.Context(), 10*time.Second)
		defer cancel()
		job := s.job()
		job.Batch = 1

		results, err := job.Run(ctx)
		s.Must(err)
		s.Equal(results[0].Outcome, api.RunUnknown)
		s.Equal(results[1].Outcome, api.RunSkipped)
	})
}

// intercept returns a signed run for machines, as a voter sees it, with the proof of the first. Nothing runs.
func (s *site) intercept(machines ...*sim.Machine) messages.RunOrder {
	var seen struct{ Request api.RunRequest }
	job := s.job(machines...)
	job.Send = func(_ context.Context, request api.Request) (_ []byte, err error) {
		seen, err = wire.DecodeDocument[struct{ Request api.RunRequest }](request.Payload)
		s.Must(err)
		return nil, api.Refuse("no", "")
	}
	_, err := job.Run(s.Context())
	s.Refused(err)
	seen.Request.Order.MachineProof = seen.Request.Machines[0].Proof
	return seen.Request.Order
}

// force acts as a hacked leader, which skips its own checks.
func (s *site) force(victim *sim.Machine, order messages.RunOrder) messages.RunState {
	result, err := sim.SendOrder(s.Machines[0], victim, api.OrderRun, order)
	s.Must(err)
	return result.State
}

func TestHackedVoterCannotChangeRepeatOrWidenARun(t *testing.T) {
	run(t, 2, 2, func(s *site) {
		chosen, other := s.Machines[2], s.Machines[3]
		edited := func(order messages.RunOrder, old, new string) messages.RunOrder {
			order.ID = strings.Replace(order.ID, old, new, 1)
			order.Signed = strings.Replace(order.Signed, old, new, 1)
			return order
		}

		order := s.intercept(chosen, s.entry)
		kept := s.intercept(chosen)
		s.Equal(s.force(chosen, edited(order, "uname", "rm")), messages.RunRefused)
		s.Equal(s.force(other, order), messages.RunRefused)
		signedRoot := signed.NewMachineTree(chosen.ID(), s.entry.ID()).Root()
		wider := signed.NewMachineTree(chosen.ID(), s.entry.ID(), other.ID())
		s.Contains(order.Signed, signedRoot)
		for _, forged := range []messages.RunOrder{order, edited(order, signedRoot, wider.Root())} {
			forged.MachineProof = wider.Proof(other.ID())
			s.Equal(s.force(other, forged), messages.RunRefused)
		}
		s.started("")

		s.Equal(s.force(chosen, order), messages.RunSucceeded) // control
		s.started("m02")

		s.force(chosen, order)
		chosen.Restart()
		s.Soon(chosen.LedBy(s.Machines[0]))
		s.force(chosen, order)
		s.Equal(s.force(chosen, edited(order, order.ID, kept.ID)), messages.RunRefused)
		time.Sleep(11 * time.Minute)
		s.Equal(s.force(chosen, kept), messages.RunRefused)
		s.started("")
	})
}

// changeSigners gives the fleet the next version of its signer list.
func (s *site) changeSigners(chain signed.Chain, by bundletest.Key, add []signed.Key, remove ...string) signed.Chain {
	removed := map[string]int64{}
	for _, fingerprint := range remove {
		removed[fingerprint] = time.Now().Unix()
	}
	chain, err := chain.Sign(s.entry.FleetID(), add, removed, by.Signer)
	s.Must(err)
	s.Must(s.entry.Do(api.AddSigners.With(api.SignersRequest{Signed: chain.Latest().Signed})))
	return chain
}

func TestRemovedSignerRunsNoCommand(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alice, bob := bundletest.NewKey(t), s.key
		s.Must(trust.Locate(s.entry.Dir).Trust(s.Context(), alice.Public))
		follows := s.Machines[1]
		s.Must(trust.Locate(follows.Dir).Trust(s.Context(), alice.Public))
		s.trust(s.entry.AddLearner(s.system)) // It trusts only bob, so it cannot accept alice's list.

		chain := s.changeSigners(nil, alice, []signed.Key{alice.Public, bob.Public})
		s.ends(s.job(), "succeeded, succeeded, succeeded") // control
		s.started("m00 m01 m02")
		kept := s.intercept(follows)

		s.changeSigners(chain, alice, nil, bob.Public.Fingerprint())
		s.Equal(sim.Ask(s.entry, api.SurveySigners, api.None{}).Following, 2)
		_, err := s.job().Run(s.Context())
		s.Refused(err)
		s.Equal(s.force(follows, kept), messages.RunRefused)
		s.started("")
	})
}

func TestRunWaitsForTheSignerList(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		alice, bob := s.key, bundletest.NewKey(t)
		laptop := s.Machines[1]
		s.key = bob
		order := s.intercept(laptop)
		s.Equal(s.force(laptop, order), messages.RunRefused) // control

		// The order overtakes the list, as it may on a machine that has just come back.
		early := sim.JSON(map[string]any{"order": "run", "fleet": laptop.FleetID(), "request": order, "signers": 1})
		var leader sync.WaitGroup
		leader.Go(func() { _, _ = laptop.API().Order(s.Context(), s.entry.Peer(), early) })
		time.Sleep(time.Second)
		s.changeSigners(nil, alice, []signed.Key{alice.Public, bob.Public})
		leader.Wait()
		s.started("m01")
	})
}

// A learner whose only voter has left still takes that key for its leader's, whichever fleet the voter leads now.
func TestFormerLeaderPassesOnNoRunForAStrangersFleet(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.Allow("") // Both fleets have reason to warn.
		defector, victim := s.Machines[0], s.Machines[1]
		ask := func(order messages.RunOrder) api.RunReply {
			request := api.RunRequest{Order: order, Machines: []api.RunRecipient{{ID: victim.ID()}}, Wait: time.Second}
			return sim.Ask(defector, api.RunCommand, request).Replies[0]
		}
		s.output = []byte("private")
		finished := s.intercept(victim)
		kept := s.intercept(victim)
		s.Equal(ask(finished).Result.Output, s.output) // control
		s.started("m01")

		stranger := s.Start(sim.FoundedAt(sim.LongAgo))
		s.Must(stranger.AutoApprove(time.Hour))
		s.Must(defector.ForceLeave())
		s.Within(time.Minute, defector.Follows(stranger))
		stranger.HandOver(stranger.MakeVoter(defector))
		member := fleet.NewMember{ID: victim.ID(), Key: victim.Key(), Format: fleet.Format}
		claim := fleet.Command{Payload: fleet.Approve{Member: member}}
		_, err := defector.Propose(s.Context(), claim)
		s.Must(err)
		s.Within(time.Minute, func() bool { return defector.StatusOf(victim).Status == api.Online })

		s.Equal(len(ask(finished).Result.Output), 0)
		s.Equal(ask(kept).Offline, false)
		s.started("")
	})
}

func TestHackedLearnerSpoilsOnlyItsOwnResult(t *testing.T) {
	for _, answer := range []any{
		"junk",
		messages.RunResult{State: messages.RunRunning},
		messages.RunResult{State: messages.RunSucceeded, Output: make([]byte, 90<<10)},
		messages.RunResult{State: messages.RunLost, Reason: strings.Repeat("\x00", 20<<10)},
	} {
		run(t, 1, 1, func(s *site) {
			hacked := s.Machines[1]
			job := s.job()
			job.Timeout = time.Second
			hacked.Stop()

			serve := func(_ context.Context, _ *transport.Session, stream net.Conn) {
				if request, _, _ := netsim.ReadRequest(stream); request.Method == wire.MethodOrder {
					time.Sleep(5 * time.Second)
					netsim.WriteReply(stream, wire.StatusOK, sim.JSON(answer))
				}
			}
			dialer := s.TCP.Dialer(hacked.Addr)
			hub := transport.NewHub(transport.HubConfig{Key: hacked.PrivateKey(), Dialer: dialer, Serve: serve})
			defer hub.Close()
			_, err := hub.Dial(s.Context(), s.entry.Endpoint(), nil)
			s.Must(err)

			s.Equal(len(s.ends(job, "succeeded, unknown")[1].Reason) < 1000, true)
		})
	}
}

func TestMachineThatRevokedTheRecoveredLeaderRunsNothing(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.Allow("") // A fleet that has lost its voters has reason to warn.
		founder, removed, learner := s.Machines[0], s.Machines[1], s.Machines[2]
		s.Soon(removed.Lists(learner))
		removed.Stop()
		s.Must(founder.Remove(removed))
		s.Soon(learner.Revokes(removed))
		founder.Stop()

		s.entry = removed.Start()
		time.Sleep(time.Minute)
		s.Must(removed.Recover())
		s.Within(2*time.Minute, func() bool { return removed.StatusOf(learner).Status == api.Online })
		time.Sleep(time.Second)

		results := s.ends(s.job(removed, learner), string(api.RunSucceeded+", "+api.RunSkipped))
		s.Contains(results[1].Reason, suggest.FollowKey)

		// Other requests reach the machine. Its refusal must not tell anybody to reset the leader.
		refusal := removed.Do(api.GetOutput.With(api.OutputRequest{ID: learner.ID()}))
		s.Contains(refusal.Error(), "recovery")
		s.Equal(strings.Contains(refusal.Error(), "--reset-identity"), false)
	})
}

func TestLaterRefusalDoesNotHideThatACommandRan(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		s.takes = time.Minute
		learner := s.Machines[1]

		// It stops before its first answer, so it gets the signed command again.
		s.during(s.job(learner), "unknown", 500*time.Millisecond, func() {
			learner.Crash()
			learner.Start(sim.ProvisionMode("never"))
		})
		s.started("m01")

		s.ends(s.job(learner), "not run") // control
	})
}
