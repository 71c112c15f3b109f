package provision

// This file warns if the voters' helpers differ. Any voter may lead, and the administrator copies the helper by hand.
// So each voter announces digests of its helper, and the leader compares them with its own.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/provision/helper"
	"pace-node/internal/util/display"
)

// HelperDigests returns the latest digests of this node's helper, or nil. The caller must not change them.
func (s *Service) HelperDigests() helper.Digests {
	s.healthMu.Lock()
	defer s.healthMu.Unlock()
	return s.digests[s.node.ID()]
}

// refreshDigests reads this node's helper again. It gives up when ctx ends, so that a file on a network share that
// hangs does not keep the node from stopping.
func (s *Service) refreshDigests(ctx context.Context) {
	computed := make(chan helper.Digests, 1)
	go func() { computed <- s.helper.Digests() }()

	select {
	case <-ctx.Done():
	case digests := <-computed:
		s.healthMu.Lock()
		defer s.healthMu.Unlock()
		s.digests[s.node.ID()] = digests
	}
}

// compareHelpers raises or clears the health checks about voters whose helper differs from the leader's.
// The caller holds healthMu.
func (s *Service) compareHelpers(view *fleet.View) {
	own := s.digests[s.node.ID()]
	var withOtherHelper, withOtherArguments []string // the voters, such as "birch (script)" and "cedar"
	for _, id := range s.votersToCompare(view) {
		parts := own.DifferingParts(s.digests[id])
		if slices.Equal(parts, []string{helper.PartArguments}) {
			withOtherArguments = append(withOtherArguments, s.name(id))
		} else if len(parts) > 0 {
			withOtherHelper = append(withOtherHelper, s.name(id)+" ("+strings.Join(parts, ", ")+")")
		}
	}

	report := func(check *conditions.Condition, format string, voters []string) {
		slices.SortFunc(voters, display.CompareNames)
		detail := fmt.Sprintf(format, strings.Join(voters, " and "), s.name(s.node.ID()))
		s.cfg.Board.Set(len(voters) > 0, check,
			detail+", so another leader may give machines other values. Voters compare once a minute")
	}
	report(conditions.HelpersDiffer, "The helper on %s differs from the helper on the leader %s", withOtherHelper)
	report(conditions.HelperArgumentsDiffer,
		"The helper on %s has other arguments or data files than on the leader %s", withOtherArguments)
}

// votersToCompare returns the ids of the other voters, if this node leads. The caller holds healthMu.
//
// A helper that does not work is left out, because other health checks report it. So is an offline voter, because
// nobody can update its helper. That voter announces itself when it returns.
func (s *Service) votersToCompare(view *fleet.View) (ids []string) {
	if s.leader.Load() == nil || !s.HasHelper() {
		return nil
	}
	for _, voter := range view.Voters() {
		if voter.ID != s.node.ID() && s.withHelper[voter.ID] && s.node.Connected(voter.ID) {
			ids = append(ids, voter.ID)
		}
	}
	return ids
}
