package cli

// The fleet may have changed since the push that a rollback restores. For example, another database may be the primary
// now. So a rollback compares that push with the fleet, as push compares a folder.

import (
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/review"
	"pace-node/internal/cli/session"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// checkRestored returns the risks of a rollback to a push. header is that push's, with the rollback's selector.
// A rollback must stay possible over a slow link, so files that do not arrive in time are only a risk.
func checkRestored(f *session.Fleet, number int, header signed.Header, order fleet.Order) (risks []string, err error) {
	s := f.Session
	if risks, err = describeEmptyStages(f, order); err != nil || !header.Files {
		return risks, err
	}

	packed, err := review.FetchPacked(s, number, header)
	if err != nil {
		risks = append(risks, fmt.Sprintf("#%d was not fully compared with the fleet: %s.", number, api.ReasonOf(err)))
	}
	noteUnmatchedEntries(s, packed)
	unrendered, err := checkListed(s, packed, header.Only, fmt.Sprintf("the %s of #%d", pack.OptionsFile, number))
	if err != nil {
		return nil, err
	}
	return append(risks, unrendered...), noteSharedCanariesInFleet(s, packed, header.Only)
}

// describeEmptyStages returns a sentence for each stage that has lost its machines.
// push refuses such an order. rollback accepts it, because another order would also hold for later changes.
func describeEmptyStages(f *session.Fleet, order fleet.Order) (sentences []string, err error) {
	if len(order) == 0 {
		return nil, nil
	}
	members, err := f.Session.AllMembers()
	if err != nil {
		return nil, err
	}

	for i, stage := range order {
		isInStage := func(m member) bool { return order.StageOf(&fleet.Member{ID: m.ID, Labels: m.Labels}) == i }
		if !slices.ContainsFunc(members, isInStage) {
			sentences = append(sentences, "The stage "+f.DescribeSelector(stage.Only)+
				" has no machine now, so the later stages will wait. This command then shows how to --skip it.")
		}
	}
	return sentences, nil
}
