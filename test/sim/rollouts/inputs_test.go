package rollouts

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// These tests are about what apply reads: secrets, and the helper's files.

func TestRevertingGetsNoRemovedSecret(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		birch := s.hosts[1]
		s.set(first, birch.ID())
		s.wantSeen(birch, first)
		needsIt := func(h *host) bool { return s.read(h) != nil || h == birch && s.seen[h][len(s.seen[h])-1] == "-" }
		s.rollOut(change{name: "needs it", apply: failsIf(needsIt)})
		s.wantSeen(birch, first)

		s.Must(s.leader().Do(api.RemoveSecret.With(api.SecretRef{Name: "password"})))
		s.wantState(planner.Failed, birch)
		s.locked(func() { s.Equal(s.seen[birch], []string{"-", "-"}) })
		s.Equal(len(birch.holders(first)), 0)

		s.set(second, birch.ID())
		s.wantState(planner.UpToDate, birch)
	})
}

// A machine that was off may still trust the removed key when it gets its secrets.
func TestRemovedSignersSecretIsNotDelivered_Race(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		leader, birch, bob := s.hosts[0], s.hosts[1], bundletest.NewKey(t)
		chain := s.nextSigners(nil, s.key, bob, false)
		s.Must(s.publish(chain))
		s.wait(time.Minute)
		request := api.SecretRequest{Signed: s.signSecret(bob, "password", first, birch.ID(), "role=db")}
		s.Must(leader.Do(api.SetSecret.With(request)))
		s.wantSeen(birch, first) // control

		// This machine trusts only bob, so it never accepts his removal.
		stubborn := s.boot()
		s.Must(trust.Locate(stubborn.Dir).Trust(s.Context(), bob.Public))
		s.Must(s.publish(s.nextSigners(chain, s.key, bob, true)))
		s.assign(s.enroll(stubborn), "db")
		s.wait(3 * time.Minute)
		s.Equal(len(stubborn.holders(first)), 0)
		s.Equal(sim.Ask(leader.Machine, api.ListSecrets, api.None{}).Secrets[0].Delivered, 1)
	})
}

func TestApplyWaitsUntilTheHelpersFilesAreRepaired_Race(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		const answer = `{"configuration":{"a":"b"},"pace":{"files":{"motd":{"text":"hello"}}}}`
		h := s.leader()
		h.Restart(h.configure, sim.DefaultAnswer(answer))
		s.Soon(h.ProvisionedBy(h.Machine))
		motd := h.Path("provisioned/current/files/motd")
		damaged := func(*host) bool {
			text, _ := os.ReadFile(motd)
			return string(text) != "hello"
		}
		s.Equal(damaged(h), false) // control

		s.WriteFile(motd, "jello")
		s.push(change{name: "reader", apply: failsIf(damaged)})
		s.wantState(planner.UpToDate, h)
		s.wantRuns("reader", 1)
	})
}

// The machine has stored a renewed certificate, but the leader's order still names the files before that.
func TestRenewalDoesNotBlockAPush_Quick(t *testing.T) {
	runSecure(t, 1, 1, func(s *secureSite) {
		birch := s.hosts[1]
		var isSlow atomic.Bool
		s.restart(s.leader(), s.withHelper, s.At("provision.confirm.before", func() {
			if isSlow.Load() {
				time.Sleep(5 * time.Second)
			}
		}))
		s.rollOut(s.web)

		old := s.stored(birch)
		isSlow.Store(true)
		s.until(lifetime, func() bool { return !s.stored(birch).Equal(old) })
		s.always = func() { s.omits(s.status(birch).ConfigurationError, "did not start") }
		s.push(change{name: "second", apply: s.install}, birch.ID())
		s.waitForStart("second", 1)
		s.wantState(planner.UpToDate, birch)
		s.wait(time.Minute)
		s.wantRuns("second", 1) // That one attempt has also installed the renewed certificate.
	})
}

func TestMachineFromASnapshotGetsTheNewestSecret(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		birch := s.hosts[1]
		s.set(first, birch.ID())
		s.wantSeen(birch, first)
		birch.Stop()
		snapshot := birch.Disk()
		birch.Start()
		s.set(second)
		s.wantSeen(birch, second)

		birch.Stop()
		birch.SetDisk(snapshot).Start()
		s.wait(time.Minute)
		s.wantSeen(birch, second)
		s.wantHolders(birch, first)
	})
}

// setLarge sets secrets of the largest size, with the names 0, 1 and so on.
func (s *safe) setLarge(count int, to string) {
	for i := range count {
		document := s.signSecret(s.key, fmt.Sprint(i), strings.Repeat("x", signed.MaxSecret), to)
		s.Must(s.leader().Do(api.SetSecret.With(api.SecretRequest{Signed: document})))
	}
}

func TestLargeSecretsCrossAThinLink(t *testing.T) {
	runWithSecrets(t, 1, 0, func(s *safe) {
		far := s.addBranch(1).learners[0]
		s.wantState(planner.UpToDate, far)
		s.setLarge(11, far.ID())
		s.wantState(planner.UpToDate, far)
		s.wantExit(s.pacectl("run", far.ID(), "--key="+s.key.File, "--", "true"), 0)

		s.setLarge(12, far.ID())
		s.Contains(s.wantState(planner.Blocked, far), "secret list")
		s.Must(s.leader().Do(api.RemoveSecret.With(api.SecretRef{Name: "0"})))
		s.wantState(planner.UpToDate, far)
	})
}

func TestLinkThatIsTooThinForTheSecretsBlocksItsMachine(t *testing.T) {
	runWithSecrets(t, 1, 0, func(s *safe) {
		b := s.addBranch(1)
		far := b.learners[0]
		s.wantState(planner.UpToDate, far)
		s.Allow(conditions.ConsensusLeaderSilent.ID) // The secrets fill the link for about as long as that check waits.
		b.setSpeed(4000)
		s.setLarge(5, far.ID())
		s.Contains(s.wantState(planner.Blocked, far), "secrets")

		b.setSpeed(40_000)
		s.wantState(planner.UpToDate, far)
	})
}
