package simfleet

import (
	"fmt"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/queue"
)

// seeRecords compares a voter's provisioning records with those of the previous revision.
// The last startup event must not get older, and recorded outcomes must stay.
func (c *Checker) seeRecords(s Sight, f *knownFleet) {
	v, prev := s.View, f.records
	if s.Mode == formation.Learner || s.Moving ||
		prev != nil && fleet.ComparePosition(v.Epoch(), v.Revision(), prev.Epoch(), prev.Revision()) <= 0 {
		return
	}
	f.records = v
	if prev == nil || prev.Epoch() != v.Epoch() || prev.Revision()+1 != v.Revision() {
		return
	}
	for m := range v.Members() {
		was, ok := prev.Member(m.ID)
		if !ok || was.Key != m.Key {
			continue
		}
		if why := backwards(&was.Provision, &m.Provision); why != "" {
			c.fail(RuleBack, s.At, s.Who, "the record of %s (%s) in fleet %s at revision %d: %s", m.Name, short(m.ID),
				short(v.Cluster()), v.Revision(), why)
		}
	}
}

// backwards says how a record went back; empty: it did not.
func backwards(was, now *fleet.Provision) string {
	if n := len(was.Outcomes); n == 0 || n == len(now.Outcomes) && &was.Outcomes[0] == &now.Outcomes[0] {
		return ""
	}
	// New outcomes are appended, and the oldest may be dropped. A final confirmation may be lost too: the leader sees
	// it only once it is committed, so an operator's command just before that overwrites it.
	kept := was.Outcomes
	if n := len(kept) - 1; kept[n].Result == string(queue.Provisioned) {
		kept = kept[:n]
	}
	if len(kept) == 0 {
		return ""
	}
	for from := range kept {
		if rest := kept[from:]; len(rest) <= len(now.Outcomes) &&
			slices.EqualFunc(rest, now.Outcomes[:len(rest)], sameOutcome) {
			if from > 0 && len(now.Outcomes) < fleet.MaxOutcomes {
				return "outcomes are gone, and there was room for them"
			}
			return ""
		}
	}
	return fmt.Sprintf("how its runs ended is forgotten: there were %d, the last %s, and are %d, the last %s",
		len(was.Outcomes), lastOutcome(was), len(now.Outcomes), lastOutcome(now))
}

// sameOutcome compares two outcomes without their times, which depend on the leader's clock.
func sameOutcome(a, b fleet.Outcome) bool {
	return a.Stage == b.Stage && a.Result == b.Result && a.Error == b.Error
}

// lastOutcome describes the newest outcome in a record.
func lastOutcome(p *fleet.Provision) string {
	if n := len(p.Outcomes); n > 0 {
		return fmt.Sprintf("%s at %s of %d", p.Outcomes[n-1].Result, p.Outcomes[n-1].Stage, p.Outcomes[n-1].At)
	}
	return "none"
}
