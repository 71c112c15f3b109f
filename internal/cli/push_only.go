package cli

// A push is for all machines, or for those that its signed selector selects. A selector is a list of machine ids and
// labels, from --only. This file chooses that selector for push and rollback.

import (
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/cli/review"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/slicesx"
)

// resolveOnly turns the words of --only into the selector to sign. Labels stay, and names become ids.
func resolveOnly(s *session.Session, words []string) (only fleet.Selector, err error) {
	if words, err = session.Words(words); err != nil {
		return nil, err
	}

	hasLabel := false
	for _, word := range words {
		switch selector.KindOf(word) {
		case selector.State:
			return nil, ui.UsageError("Use names or labels.", "a state such as %q cannot select a push", word)
		case selector.Fact:
			return nil, session.RefuseFacts(word)
		case selector.Name:
			m, err := s.Find(word)
			if err != nil {
				return nil, err
			}
			if err := session.CheckSelectableID(m.ID); err != nil {
				return nil, err
			}
			only = append(only, m.ID)
		case selector.Label:
			hasLabel = true
			only = append(only, word)
		case selector.All: // "all" adds no word to the selector. It is handled below.
		}
	}

	// An empty selector means all machines. Names add machines, but labels filter them. So "all birch" still means all
	// machines, while "all env=prod" means only the machines with that label.
	selectsAll := slices.Contains(words, selector.AllWord) && !hasLabel
	if len(words) == 0 || selectsAll {
		return nil, nil
	}

	slices.Sort(only) // Compact needs this order, and the review compares selectors word by word.

	// Fail if the labels match no machine at all. If only some of the labels match none, print a note about them.
	if _, err = s.CountSelected(slicesx.Filter(only, selector.IsFilter)); err == nil {
		s.NoteUnmatched(only, nil)
		err = s.CheckSpelling(only)
	}
	return slices.Compact(only), err
}

// noteUnusedCanary prints a note if --canary names none of the push's machines, or none in its first stage.
func noteUnusedCanary(s *session.Session, p review.Proposal, policy fleet.Policy) {
	if policy.Canary == "" {
		return
	}
	named, err := s.List(api.MachineQuery{Filters: []string{policy.Canary}})
	if err != nil {
		return
	}

	canaries := slicesx.Filter(named.Members, func(m member) bool { return session.Selects(p.Only, m) })
	isInFirstStage := func(m member) bool { return len(policy.Order) == 0 || session.Selects(policy.Order[0].Only, m) }
	if len(canaries) == 0 {
		s.UI.Note("the canary is not among this push's machines, so any of them may go first")
	} else if !slices.ContainsFunc(canaries, isInFirstStage) {
		s.UI.Note("--canary does not override the order, so this push's machines in earlier stages go first")
	}
}

// noteUnfinished says if the proposal takes over from a push that is still rolling out.
func noteUnfinished(s *session.Session, f *session.Fleet, p review.Proposal) {
	for _, push := range f.Pushes() {
		if p.Replaces(push) > 0 && push.Outcome == api.PushRollingOut {
			s.UI.Note("push #%d by %s was still rolling out, and this push replaces it on %s. "+
				"Machines that are applying it finish that first",
				push.Number, signing.FetchNames(s, f).Show(push.Signer, push.Author),
				ui.Count(p.Replaces(push), "machine"))
		}
	}
}
