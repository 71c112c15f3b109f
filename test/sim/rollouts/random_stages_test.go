package rollouts

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
)

// This file adds stages and changed secrets to a storm.

// stage is the hosts that a push with --only is meant for.
type stage struct {
	voter    *host // may be nil; all hosts with the label env=staging belong to it too
	extended bool  // to all hosts; set before the request, whose answer may be lost
}

// stageRandomly returns the flags that limit a change to a stage. For most changes, there are none.
func (s *storm) stageRandomly(name string) (flags []string) {
	if s.random.IntN(5) > 1 {
		return nil
	}

	s.stages[name] = &stage{voter: oneOf(s, nil, oneOf(s, s.voters...))}
	flags = []string{"--only=" + staging}
	if voter := s.stages[name].voter; voter != nil {
		flags = append(flags, "--only="+voter.ID())
	}
	return flags
}

// openStage starts a storm with a finished push and an open stage. Most other stages are refused, because an earlier
// push is unfinished.
func (s *storm) openStage() {
	for !slices.Contains(slices.Collect(maps.Values(s.staging)), true) { // pacectl refuses a label that no host has.
		s.invite()
		s.wait(5 * time.Second)
	}
	s.pushWith(change{name: "base"}, 0)
	s.rest()
	s.wantExit(s.pushes["base"], 0) // Slow hosts may need longer than the rest.

	s.stages["staged"] = &stage{voter: s.voters[0]}
	s.pushWith(s.goodChange("staged"), 0, "--only="+staging, "--only="+s.voters[0].ID())
	s.until(patience, func() bool { return s.arrived("staged") })
	s.rage()
}

// inFirstStage reports whether a change was meant for h when it was pushed.
func (s *storm) inFirstStage(name string, h *host) bool {
	stage := s.stages[name]
	return stage == nil || s.staging[h] || stage.voter == h
}

// extendStage extends the open stage to all hosts, if the leader allows that.
func (s *storm) extendStage() {
	r := s.leader().View().Rollout()
	if r == nil || !r.Staged() {
		return
	}

	s.stages[r.Newest.Origin.Message].extended = true
	request := api.ExtendRequest{Serial: r.Newest.Serial, Stage: []string{"all"}}
	s.note("extend", r.Newest.Origin.Message, s.leader().Do(api.Extend.With(request)))
}

// checkStages checks that no host outside a stage ever runs its change.
func (s *storm) checkStages() {
	for name, stage := range s.stages {
		for _, r := range s.runsOf(name) {
			if !stage.extended && !s.inFirstStage(name, r.host) {
				s.Fatalf("%s has run %s, and is outside its stage", r.host.Name, name)
			}
		}
	}
}

const badSecret = "bad "

// changeSecret tries to give all hosts a new value. A value that starts with badSecret makes every apply fail.
func (s *storm) changeSecret(prefix string) (value string, err error) {
	s.secretChanges++
	value = fmt.Sprint(prefix, "value ", s.secretChanges)
	document := s.safe.signSecret(s.key, "password", value, "all")
	err = s.leader().Do(api.SetSecret.With(api.SecretRequest{Signed: document}))
	s.note("set the secret to", value, err)
	return value, err
}

// readingSecret returns a script that reads the secret, and then runs next.
func (s *storm) readingSecret(next script) script {
	return func(h *host) error {
		_ = s.safe.read(h)
		if strings.HasPrefix(s.lastSecret(h), badSecret) {
			return errScript
		}
		return next.run(h)
	}
}

// lastSecret returns the value that the latest apply on h has read. The caller holds site.mu.
func (s *storm) lastSecret(h *host) string {
	seen := s.safe.seen[h]
	return seen[len(seen)-1]
}

// correctSecret sets a good value, if the storm has changed the secret. It returns the value that apply must read.
func (s *storm) correctSecret() (value string) {
	s.secretIsFinal = true
	if s.secretChanges == 0 {
		return "-"
	}

	s.until(patience, func() bool {
		if len(s.faults) > 0 || !s.leader().Running() {
			return false
		}
		var err error
		value, err = s.changeSecret("")
		return err == nil
	})
	return value
}

// allowedVictims returns how many hosts a bad change may break: one canary in each of its stages.
// Outside a later stage, a changed secret also gives the change a new canary, because it may be the correction.
func (s *storm) allowedVictims(name string) int {
	allowed := 1
	if stage := s.stages[name]; stage != nil && stage.extended {
		allowed++
	}
	if s.keptOutside[name] {
		allowed += s.secretChanges
	}
	return allowed
}
