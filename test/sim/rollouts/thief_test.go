package rollouts

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/machine/config"
	"pace-node/internal/planner"
	"pace-node/internal/rollout/upload"
	"pace-node/internal/store"
	"pace-node/internal/util/async"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// In these tests, the thief of limited_test.go tries to hold up production through what all machines share.

func runWithThreeVoters(t *testing.T, f func(*pipeline)) {
	runWithVoters(t, 3, func(base *environments) {
		s := &pipeline{environments: base}
		s.ci = s.addLimitedKey(staging)
		f(s)
	})
}

// steal pushes a change to staging with the stolen key.
func (s *pipeline) steal(c change, only ...string) {
	s.Helper()
	s.Must(s.send(s.signAs(s.ci, s.voter.FleetID(), s.files(c), append(only, staging)...)))
}

// hang replaces a learner with a program that claims to have no bundle, and then never finishes its attempt.
func (s *pipeline) hang(h *host) {
	s.impersonate(h, func(ctx context.Context, payload string) string {
		var order struct{ Request api.AttemptRequest }
		if json.Unmarshal([]byte(payload), &order) != nil || order.Request.AttemptID == "" {
			return willing
		}
		async.Sleep(ctx, 4*time.Second)
		progress := api.Progress{
			AttemptID: order.Request.AttemptID, State: fleet.AttemptRunning, Phase: messages.Soaking,
		}
		return string(sim.JSON(progress))
	})
	s.voter.API().Rollout.Announced(h.ID())
	s.wantState(planner.Applying, h)
}

func (s *pipeline) wantHotfix() {
	s.Helper()
	s.wantExit(s.startPush(change{name: "hotfix"}, "--only="+production, "--yes"), 0)
	s.wantInstalled("hotfix", s.prod...)
}

func TestPushesDuringASlowProbeCancelNoOtherGrant(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.assign(s.staged[1], "decoy")
		s.wantState(planner.UpToDate, s.staged...)
		s.steal(stolen)
		s.wantInstalled("stolen", s.staged...)

		s.always = func() { s.steal(stolen, "role=decoy") }
		s.impersonate(s.staged[0], func(ctx context.Context, order string) string {
			if strings.Contains(order, "probe") {
				async.Sleep(ctx, 2*time.Second)
			}
			return willing
		})
		s.wait(10 * time.Second)
		s.wantHotfix()
	})
}

func TestEverNewDownloadsDoNotKeepTheLinkOfASite(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.label(s.key, 0, "--all", "site=office")
		for i, h := range s.staged { // A machine that has failed goes first.
			s.assign(h, fmt.Sprint(i))
			s.wantState(planner.UpToDate, h)
			s.steal(change{name: "bad", apply: fails}, fmt.Sprint("role=", i))
			s.wantState(planner.Failed, h)
		}
		for _, h := range s.staged {
			s.impersonate(h, func(ctx context.Context, order string) string {
				if strings.Contains(order, "prepare") {
					<-ctx.Done()
				}
				return willing
			})
		}

		ticks := 0
		s.always = func() {
			if ticks++; ticks%4 == 0 {
				s.steal(change{name: fmt.Sprint(ticks)}, fmt.Sprint("role=", ticks/4%2))
			}
		}
		s.wait(10 * time.Second)
		s.wantHotfix()
	})
}

func TestLimitedPushEndsNoBackoffOfOtherMachines(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		var probes atomic.Int32
		s.impersonate(s.prod[0], func(_ context.Context, order string) string {
			if strings.Contains(order, "probe") {
				probes.Add(1)
			}
			return "junk"
		})
		s.always = func() { s.steal(stolen) }
		s.wait(20 * time.Second)
		s.Equal(probes.Load() < 10, true)
	})
}

func TestHangingUnderALimitedPushDelaysNoSecretOrLabel(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		s.wantExit(s.startSecret(first, "--all"), 0)
		s.steal(stolen)
		s.wantInstalled("stolen", s.staged...)

		s.staged[0].slowDown(time.Hour)
		s.startSecret(second, "--all")
		s.wantState(planner.Applying, s.staged[0])
		s.wantState(planner.UpToDate, append(s.prod, s.hosts[:3]...)...)
		s.wantRuns("stolen", 2+1) // Control: the rest of staging waits for its canary.
	})

	runWithThreeVoters(t, func(s *pipeline) {
		s.steal(stolen)
		s.wantInstalled("stolen", s.staged...)
		s.hang(s.staged[0]) // Its attempt carries its label env, as does the first attempt of a new machine.
		s.wantInstalled("v1", s.addWith("env", "prod"))
	})
}

func TestRetriesInStagingDelayNoneInProduction(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.staged[0].slowDown(9 * time.Minute) // The others may then take three times as long.
		s.steal(change{name: "flaky", apply: failsOn(s.staged[1])})
		s.wantState(planner.Failed, s.staged[1])
		s.staged[1].slowDown(time.Hour)
		s.wantState(planner.Applying, s.staged[1])

		tries := 0
		s.push(change{name: "hotfix", apply: failsIf(func(*host) bool { tries++; return tries == 2 })}, production)
		s.wantInstalled("hotfix", s.prod...)
	})
}

func TestFailedRepairsInStagingStopNoneInProduction(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.policy = fleet.Policy{MaxFailures: 1, Repair: true}
		broken := map[*host]bool{}
		isBroken := failsIf(func(h *host) bool { return broken[h] })
		s.steal(change{name: "stolen", apply: isBroken, check: isBroken})
		s.push(change{name: "web", apply: func(h *host) error { broken[h] = false; return nil }, check: isBroken},
			production)
		s.wantState(planner.UpToDate, s.hosts...)

		s.locked(func() { broken[s.staged[0]] = true })
		s.wait(time.Minute)
		s.locked(func() { broken[s.prod[0]] = true })
		s.until(2*patience, func() bool { return len(s.runsOf("web")) == 2+1 })
		s.Equal(len(s.runsOf("stolen")), 2+1) // control
	})
}

// An operator's push that includes staging depends on staging. Each way around that takes one command.
func TestOperatorGetsPastHackedStagingMachines(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		s.steal(change{name: "hotfix", apply: fails})
		s.wantProgress(planner.Stopped)
		s.wantExit(s.startPush(change{name: "hotfix"}, "--only="+production), config.ExitUsage) // control
		s.wantExit(s.startPush(change{name: "hotfix"}, "--only="+production, "--yes"), 0)

		s.staged[0].slowDown(time.Hour)
		s.push(v2)
		s.Equal(s.wantRuns("v2", 1)[0].host.Name, s.staged[0].Name) // Control: everybody waits for that canary.
		s.wantExit(s.startPush(v2, "--only="+production), 0)
		s.wantExit(s.startSecret(first, "--to="+production), 0)
		s.wantInstalled("v2", s.prod...)
	})
}

func TestLimitedLoginCannotUseUpTheRequestsOfAVoter(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		question := api.VerdictRequest{Push: s.serial}
		question.Seen = sim.Ask(s.voter.Machine, api.GetVerdict, question).Tag
		slow := api.GetVerdict.With(question).ForLeader()

		// Each request waits on the leader. So the other voters might have none left to fetch a bundle.
		for _, voter := range s.hosts[1:3] {
			for range 100 {
				go func() {
					for s.Context().Err() == nil {
						if _, err := voter.limitedLogin(s.Context(), slow); err != nil {
							async.Sleep(s.Context(), time.Second)
						}
					}
				}()
			}
		}
		s.wait(time.Second)
		s.wantHotfix()
	})
}

// The limit on a login's requests must leave room for all the pieces that an honest upload sends at once.
func TestLimitedLoginUploadsWithoutPauses(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		toLeader := &netsim.Link{BytesPerSecond: 100 * largeSize}
		s.TCP.Route(func(_, to netip.Addr) *netsim.Link {
			return map[netip.Addr]*netsim.Link{s.voter.Addr: toLeader}[to]
		})

		var refusals atomic.Int32
		viaOtherVoter := func(ctx context.Context, r api.Request) ([]byte, error) {
			answer, err := s.hosts[1].limitedLogin(ctx, r.ForLeader())
			if err != nil {
				refusals.Add(1)
			}
			return answer, err
		}
		file := s.signAhead(s.ci, 1, change{name: "large", padding: 2 * largeSize}, staging)
		s.Must(upload.Bundle(s.Context(), viaOtherVoter, file, s.policy, nil))
		s.Equal(refusals.Load(), int32(0))
	})
}

// A list of files can take seconds, and much memory.
func TestFilesOfALimitedKeyAreListedInAQueueOfTheirOwn(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		s.steal(stolen)
		file := s.signAs(s.ci, s.voter.FleetID(), s.files(large), staging)
		s.Must(s.send(file))
		s.wantInstalled("large", s.staged...)

		// Virtual time ignores work, so this list is slow because only a distant voter still has the file.
		uplinks := map[netip.Addr]*netsim.Link{s.hosts[2].Addr: {BytesPerSecond: largeSize / 20}}
		s.TCP.Route(func(from, _ netip.Addr) *netsim.Link { return uplinks[from] })
		for _, h := range s.hosts[:2] {
			for piece := range store.Cut(file).Pieces {
				s.Must(os.Remove(h.pathOfPiece(piece)))
			}
		}

		list := func(send api.Caller, number int) (done *atomic.Bool) {
			done = new(atomic.Bool)
			go func() {
				_, err := api.ListFiles.Call(s.Context(), send, api.FilesRequest{Number: number})
				done.Store(err == nil)
			}()
			s.wait(time.Second)
			return done
		}
		list(s.voter.limitedLogin, 3)
		next := list(s.voter.limitedLogin, 2)
		s.Equal(next.Load(), false)
		s.Equal(list(s.voter.API().AsAdmin, 2).Load(), true)
		s.Equal(list(s.voter.limitedLogin, 1).Load(), true) // as production's pipeline does
		s.until(patience, next.Load)                        // control
	})
}

// Under an operator's push, nothing tells a hacked staging machine from any other learner.
func TestOperatorGetsASecretPastALyingCanary(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		s.staged[0].slowDown(time.Hour)
		s.startSecret(first, "--all")
		s.wantState(planner.Applying, s.staged[0])
		s.hang(s.staged[0])
		s.wantRuns("v1", len(s.hosts)+1) // Control: everybody waits.

		s.Must(s.voter.Do(api.Remove.With(api.RemoveRequest{ID: s.staged[0].ID()})))
		s.wantProgress(planner.Stopped)
		s.resume()
		s.wantState(planner.UpToDate, append(s.prod, s.voter)...)
	})
}

func TestMachinesThatGoMissingInTurnCancelNoOtherGrant(t *testing.T) {
	const liars, turn = 16, 4 * time.Second // Each is silent for just over a minute.

	runWithPipeline(t, func(s *pipeline) {
		hosts := make([]*host, liars+1)
		for i := range hosts {
			hosts[i] = s.addWith("env", "staging")
		}
		s.wantState(planner.UpToDate, hosts...)
		for _, h := range s.staged {
			s.do(api.Hold, h)
		}
		slow := hosts[liars]
		s.do(api.Hold, slow)

		upToDate := fmt.Sprintf(`{"serial":%d}`, s.voter.View().Rollout().Newest().Serial)
		began := time.Now()
		for i, h := range hosts[:liars] {
			s.impersonate(h, func(_ context.Context, payload string) string {
				var order struct{ Request api.AttemptRequest }
				isMyTurn := int(time.Since(began)/turn)%liars == i && time.Since(began)%turn < 2*time.Second
				if json.Unmarshal([]byte(payload), &order) != nil || order.Request.AttemptID == "" || !isMyTurn {
					return upToDate
				}
				return string(sim.JSON(api.Progress{AttemptID: order.Request.AttemptID, State: fleet.AttemptRunning}))
			})
		}
		for i := range liars { // Each push gets another canary.
			s.steal(change{name: fmt.Sprint(i)})
			s.wait(2 * time.Second)
		}

		// Each grant includes this machine, and waits for its answer.
		s.impersonate(slow, func(ctx context.Context, _ string) string {
			async.Sleep(ctx, turn+turn/8)
			return upToDate
		})
		s.wait(3 * time.Minute)
		s.do(api.Release, slow)
		s.steal(stolen)
		s.wait(20 * time.Second)
		s.wantHotfix()
	})
}

func TestCopyOfALargeLimitedPushDelaysNoOtherCopy(t *testing.T) {
	runWithThreeVoters(t, func(s *pipeline) {
		// Each of the other voters needs 12 seconds for the thief's bundle.
		downlinks := map[netip.Addr]*netsim.Link{}
		for _, h := range s.hosts[1:3] {
			downlinks[h.Addr] = &netsim.Link{BytesPerSecond: largeSize}
		}
		s.TCP.Route(func(_, to netip.Addr) *netsim.Link { return downlinks[to] })

		file := s.signAhead(s.ci, 1, change{name: "huge", padding: 12 * largeSize}, staging)
		go func() { _ = s.send(file) }()
		s.wait(time.Second)
		huge, voter := store.Cut(file).Bundle, s.hosts[1].API().Bundles
		isCopying := func() bool { return voter.Holds(huge) && voter.Left(huge) > 0 }
		s.Equal(isCopying(), true)

		s.push(change{name: "hotfix"}, production) // This returns once a majority of the voters has a copy.
		s.Equal(isCopying(), true)
		s.wantInstalled("hotfix", s.prod...)
	})
}
