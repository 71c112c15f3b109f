package rollouts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/terms"
	"pace-node/internal/planner"
)

// This file has the end of every scenario: a person follows the status, until the fleet has healed.

// settle checks that the fleet heals: once all that is bad is replaced, every host gets its target, and every command
// ends. A person does only what the status names, and only when nothing moves any more. Each remedy must help at once.
func (s *scenario) settle() {
	const quiet = 45 * time.Second // A new leader has settled by then.
	var fix *command
	remedies := map[string]bool{}
	moved := time.Now()

	s.until(2*time.Hour, func() bool {
		s.wait(4 * time.Second)
		leader := s.leader()
		if s.hasFaults() || !leader.Running() || !leader.Leads() || (fix != nil && !fix.hasExited()) {
			moved = time.Now()
			return false
		}
		var hasActed bool
		if fix, hasActed = s.followPoolAdvice(); hasActed {
			moved = time.Now()
			return false
		}
		if fix = s.fixInventory(); fix != nil {
			return false
		}
		if fix = s.replaceBadChange(); fix != nil {
			return false
		}
		if fix = s.giveNewerData(); fix != nil {
			return false
		}

		status := leader.Fleet()
		awaitsRepairs := s.noCommands
		behind := func(m api.MemberStatus) bool {
			return m.Configuration != planner.UpToDate || (awaitsRepairs && terms.IsRepairableDrift(m.Drift))
		}
		isMissing := func(h *host) bool { return !s.hasEntry(h) }
		hasAll := len(status.Members) == len(s.hosts) && !slices.ContainsFunc(s.hosts, isMissing)
		if hasAll && !slices.ContainsFunc(status.Members, behind) {
			if fix = s.assignDifferingLabel(); fix != nil {
				return false
			}
			if fix = s.chooseHelper(); fix != nil {
				return false
			}
			needsRepair := func(h *host) bool { return h.hasDrifted() || (awaitsRepairs && s.hasEditedFile(h)) }
			return len(s.commands) == 0 && !slices.ContainsFunc(s.hosts, needsRepair)
		}

		works := func(h *host) bool { return !h.Running() || s.attempts[h].Phase.Running() }
		if len(s.freeAt) > 0 || slices.ContainsFunc(s.hosts, works) {
			moved = time.Now()
		}
		if s.leaderLacksHelper() && time.Since(moved) > quiet { // The status warns about that.
			s.giveHelper(leader)
			moved = time.Now()
			return false
		}
		if s.newMachineLacksItsBundle() && time.Since(moved) > quiet {
			s.note("a person pushes again, for a machine that is new since the restore")
			fix = s.pushWith(s.goodChange(), nil, 0)
			return false
		}
		if time.Since(moved) > quiet {
			// A machine with other labels is not up to date, and neither is one that refuses a secret.
			if fix = cmp.Or(s.setRefusedSecret(status), s.assignDifferingLabel()); fix != nil {
				clear(remedies) // That is a new change, which may need the same remedy as the last one of its name.
				return false
			}
		}
		if remedy := s.remedyIn(status); remedy != nil && time.Since(moved) > quiet {
			if remedies[fmt.Sprint(remedy)] {
				// A spare copy with other code confirms no values. The status then advises first to choose a voter.
				if fix = s.chooseHelper(); fix != nil {
					delete(remedies, fmt.Sprint(remedy))
					return false
				}
				s.Fatalf("%v has not helped; the rollout is %+v", remedy, status.Rollout)
			}
			remedies[fmt.Sprint(remedy)] = true
			s.note("a person runs", remedy, "because", status.Rollout.Why)
			fix = s.pacectl(remedy...)
		}
		return false
	})
}

// isBad reports whether the change with this name breaks some machines.
func (s *scenario) isBad(name string) (bad bool) {
	s.locked(func() { _, bad = s.breaks[name] })
	return bad
}

// withoutLostMachines drops the ids and labels that no machine has any more, because push refuses those.
func (s *scenario) withoutLostMachines(only fleet.Selector) fleet.Selector {
	return slices.DeleteFunc(slices.Clone(only), func(word string) bool {
		matches := func(m fleet.Member) bool { return fleet.Selector{word}.Selects(&m) }
		return !slices.ContainsFunc(slices.Collect(s.view.Members()), matches)
	})
}

// replaceBadChange replaces one bad change that some machine should get, or gives a machine its first push.
// It returns nil if nothing is left to do.
func (s *scenario) replaceBadChange() *command {
	for _, secret := range s.view.Secrets() {
		if !secret.Removed() && s.isBad(s.valueOf(secret)) {
			return s.setSecret(secret.Name, s.name("value"), nil)
		}
	}
	for m := range s.view.Members() {
		rack := m.Labels["rack"]
		switch push := s.view.Rollout().NewestFor(&m); {
		case s.isBad("rack=" + rack):
			var ids []string
			for other := range s.view.Members() {
				if other.Labels["rack"] == rack {
					ids = append(ids, other.ID)
				}
			}
			return s.setLabel("rack", oneOf(s, "", "fine"), ids...)
		case push == nil:
			return s.pushWith(s.goodChange(), nil, 0)
		case s.isBad(push.Origin.Message):
			return s.pushWith(s.goodChange(), s.withoutLostMachines(push.Only), 0)
		}
	}
	return nil
}

// remedyIn returns the command that the status asks a person to run, or nil.
func (s *scenario) remedyIn(status api.FleetStatus) []string {
	skip := s.skipIn(status)
	for _, verdict := range status.Rollout.Changes {
		culprit, _ := s.view.Member(verdict.StoppedBy)
		if skip != nil && s.hasFailedWithBadPush(&culprit) {
			continue
		}
		if verdict.Resume != "" {
			return append([]string{"rollout", "resume"}, verdict.ResumeAll()...)
		}
	}

	var outdated []string
	for _, m := range status.Members {
		if m.ValuesOutdated != "" && !applyWaits(status, m.ID) {
			outdated = append(outdated, m.ID)
		}
	}
	if outdated != nil && skip == nil {
		return append([]string{"apply"}, outdated...)
	}

	// Only these failures stop nothing, and are still never retried.
	for m := range s.view.Members() {
		if s.hasFailedWithBadPush(&m) || (skip != nil && applyWaits(status, m.ID)) {
			continue
		}
		deployment := &m.Deployment
		risky := deployment.Rebooted || (deployment.State == fleet.AttemptCutOff && m.Role == fleet.RoleVoter)
		if (deployment.State.Failed() && risky) || (deployment.Drift != "" && repairsLate(deployment)) {
			return []string{"apply", m.ID}
		}
	}
	return skip
}

// applyWaits reports whether "pacectl apply" was run for the machine with this id, and still waits.
// A second such command would wait too.
func applyWaits(status api.FleetStatus, id string) bool {
	return slices.ContainsFunc(status.Rollout.Changes, func(verdict planner.Verdict) bool {
		return verdict.Change == "apply:"+id && verdict.Progress == planner.Waiting
	})
}

// hasFailedWithBadPush reports whether a retry on m would fail again.
// The machine then needs the newer push, which may wait for a stage.
func (s *scenario) hasFailedWithBadPush(m *fleet.Member) bool {
	return m.Deployment.State.Failed() && s.isBad(s.releases[m.Deployment.AttemptPush].Origin.Message)
}

// skipIn returns the command with which the status offers to skip an earlier stage, or nil.
// That stage may be empty, have another push, or have been unhealthy until a repair.
func (s *scenario) skipIn(status api.FleetStatus) []string {
	for _, verdict := range status.Rollout.Changes {
		if skip := verdict.SkipCommand(); skip != "" && verdict.Progress == planner.Waiting {
			return s.suggested(skip, "rollout")
		}
	}
	return nil
}
