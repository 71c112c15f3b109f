package cli

// This file has the flags that set a rollout's pace, for push, rollback and render.

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/display"
)

func addPolicyFlags(flags *pflag.FlagSet, policy *fleet.Policy) {
	flags.StringVar(&policy.Canary, "canary", "", "try it first on one of `MACHINES`: a name, LABEL=VALUE or a state")
	addDurationFlag(flags, &policy.Soak, "soak", 30*time.Second,
		"require each canary and voter to stay healthy for `DURATION`, at most "+display.Span(executor.MaxSoak))
	flags.IntVar(&policy.MaxFailures, "max-failures", 3,
		fmt.Sprint("stop when `N` learners have failed, at most ", fleet.MaxRecordedFailures))
	flags.IntVar(&policy.Batch, "batch", 0, "widen to at most `N` learners at once (default: 10% of those online)")
}

func checkPolicy(policy fleet.Policy, hint string) error {
	switch {
	case policy.Soak > executor.MaxSoak:
		return ui.UsageError(hint, "--soak must be between 0 and %s", display.Span(executor.MaxSoak))
	case policy.Batch < 0:
		return ui.UsageError(hint, "--batch cannot be negative")
	case policy.MaxFailures < 1 || policy.MaxFailures > fleet.MaxRecordedFailures:
		return ui.UsageError(hint, "--max-failures must be between 1 and %d", fleet.MaxRecordedFailures)
	}
	return nil
}

// resolveCanary turns --canary, which selects the machine that gets a bundle first, into what the leader stores: an id,
// a label, or "" for any machine. A state such as "failed" changes during the rollout, so it is resolved now to one
// machine in that state, if possible an online one. The same goes for several labels.
func resolveCanary(s *session.Session, policy fleet.Policy) (fleet.Policy, error) {
	if policy.Canary == "" || policy.Canary == selector.AllWord {
		policy.Canary = ""
		return policy, nil
	}
	members, err := s.Selected([]string{policy.Canary}) // It fails if no machine matches.
	if failure, ok := errors.AsType[*api.Failure](err); ok && failure.Code == api.CodeUnknownMachine {
		failure.Reason = "cannot choose a canary: " + failure.Reason
	}

	isOneLabel := selector.KindOf(policy.Canary) == selector.Label && len(selector.Split(policy.Canary)) == 1
	if err != nil {
		return policy, err
	}
	if isOneLabel {
		policy.Canary = selector.Tidy(policy.Canary) // The leader stores a label as it is.
		return policy, s.CheckSpelling([]string{policy.Canary})
	}

	firstOnline := slices.IndexFunc(members, func(m member) bool { return m.Status == api.Online })
	policy.Canary = members[max(firstOnline, 0)].ID // If none is online, take the first machine.
	return policy, session.CheckSelectableID(policy.Canary)
}
