//go:build unix

package executor_test

// This file moves a machine to another push with a label.

import (
	"testing"

	"pace-node/internal/format/terms"
)

func (s *server) offersRole(serial int64, role string) {
	s.request.LabelChanges = []string{s.key.Labels(s.t, change(serial, birch.Machine, "role="+role))}
}

func TestCommandRunsWhenALabelMovesTheMachineAway(t *testing.T) {
	s := newServer(t)
	s.offersRole(1, "staging")
	list := "{values: {unit: shop}, files: [{from: one, to: /etc/unit" + s.then("$PACE_VALUE_unit") + "}]}"
	s.serial++
	s.applies(s.key.BundleFor(t, fleet, s.serial, []string{"role=staging"}, files{"one": "one", "pace.yaml": list}))
	s.ran("shop")

	s.offersRole(2, "prod")
	if status := s.applies(s.list(s.key, []string{"role=prod"})); status.SideEffects.Stale != "" || status.Drift != "" {
		t.Errorf("got %+v", status)
	}
	s.has("/etc/unit", "")
	s.ran("shop")
}

func TestCommandThatMayNoLongerRunIsDriftUntilItsPathIsListed(t *testing.T) {
	const drift = terms.UnlistedDrift + "/etc/unit"
	s, ci := newServer(t), stagingKey(t)
	s.follows(adds(t, nil, s.key, s.key, ci))
	s.offersRole(1, "staging")
	s.applies(s.list(ci, nil, "from: one, to: /etc/unit"+s.then("ci")))
	s.ran("ci")

	s.offersRole(2, "prod")
	if status := s.places(); status.SideEffects.Unsettled != "/etc/unit" || status.Drift != drift {
		t.Errorf("got %+v", status)
	}
	s.has("/etc/unit", "")
	s.places()
	s.reverts(s.serial, "absent: true, to: /etc/unit")
	s.hasDrift(drift)
	s.ran("")

	for range 2 {
		s.places("absent: true, to: /etc/unit" + s.then("stop"))
	}
	s.ran("stop")
	s.places()
	s.hasDrift("")
}
