package rollouts

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/planner"
	"pace-node/test/bundletest"
)

// These tests show that the executor keeps staging and production apart, whatever a hacked voter orders.

func TestHackedVoterCannotRunAStagingPushInProduction(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		victim := s.staged[0]
		replayed := s.signLabels(s.key, victim, staging)
		s.label(s.key, 0, victim.Name, production)

		file := s.push(v2, staging)
		s.wantInstalled("v2", s.staged[1]) // control
		for _, change := range []string{
			replayed, s.signLabels(bundletest.NewKey(t), victim, staging), s.signLabels(s.key, s.prod[0], staging),
		} {
			order := api.AttemptRequest{LabelChanges: []string{change}}
			s.Contains(s.forceWith(order, victim, file), trust.ErrNotSelected.Error())
		}
		s.Contains(s.forceWith(api.AttemptRequest{Adopt: true}, victim, s.sign(v1, staging)),
			trust.ErrNotSelected.Error())

		widened := bytes.Replace(file, []byte(staging), []byte(production), 1)
		s.Equal(bytes.Equal(widened, file), false)
		s.Equal(s.force(victim, widened) == "", false)
		s.wantRuns("v2", 1)

		order := api.AttemptRequest{LabelChanges: []string{s.signLabels(s.key, victim, staging)}} // control
		s.Equal(s.forceWith(order, victim, file), "")
		s.wantRuns("v2", 2)
	})
}

func TestHackedVoterCannotGiveStagingsScriptsProductionsSecrets(t *testing.T) {
	// attack moves a machine to production. It reports at each step whether the scripts of its earlier push have
	// run with production's label or secret.
	attack := func(s *site, only ...string) (leaks []bool) {
		victim := s.addWith("env", "staging")
		leaked := false
		spy := func(h *host) error {
			leaked = leaked || h.password() == first || slices.Contains(h.env, "PACE_LABEL_env=prod")
			return nil
		}
		note := func(after time.Duration) {
			s.wait(after)
			s.locked(func() { leaks, leaked = append(leaks, leaked), false })
		}
		file := s.push(change{name: "spy", ready: spy, apply: spy, check: spy, undo: spy}, only...)
		s.wantState(planner.UpToDate, victim)

		// The hold keeps the honest part of the leader out of the way.
		s.do(api.Hold, victim)
		moved := s.signLabels(s.key, victim, production)
		s.Must(s.leader().Do(api.Label.With(api.LabelRequest{Signed: moved})))
		s.wantExit(s.startSecret(first, "--to="+production), 75)
		order := api.AttemptRequest{Secrets: s.leader().API().Rollout.SecretsForRun(s.Context(), victim.ID())}

		s.forceWith(order, victim, file) // without the new label
		note(4 * applyTime)
		order.LabelChanges = []string{moved}
		s.forceWith(order, victim, file)
		note(4 * applyTime)
		note(6 * time.Minute) // check

		s.Equal(s.forceWith(order, victim, s.sign(change{name: "bad", apply: fails}, production)), "")
		note(4 * applyTime) // the revert
		return leaks
	}

	run(t, 1, 0, func(s *site) { s.Equal(attack(s, staging), []bool{false, false, false, false}) })
	run(t, 1, 0, func(s *site) { s.Equal(attack(s), []bool{false, true, true, true}) }) // control
}

func TestHackedVoterCannotReplayAnOlderPush(t *testing.T) {
	runWithEnvironments(t, func(s *environments) {
		victim := s.prod[0]
		old := change{name: "old"}
		older := [][]byte{s.sign(old), s.sign(old, production), s.sign(old, victim.ID()), s.sign(v2, production)}
		current := s.push(v2, production)
		s.wantInstalled("v2", s.prod...)

		for _, file := range older {
			for _, order := range []api.AttemptRequest{{}, {Adopt: true}, {Repair: true}} {
				s.Contains(s.forceWith(order, victim, file), trust.ErrOlder.Error())
			}
		}
		s.wantRuns("old", 0)

		// Controls: its current push runs again, and an older one runs where nothing has replaced it.
		s.Equal(s.force(victim, current), "")
		s.Equal(s.force(s.staged[0], older[0]), "")
		s.wantRuns("v2", 3)
		s.wantRuns("old", 1)
	})
}
