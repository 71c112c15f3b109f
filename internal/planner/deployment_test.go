package planner_test

import (
	"reflect"
	"slices"

	"pace-node/internal/fleet"
)

// checkDeployment checks the invariants that the comment of fleet.Deployment lists.
func checkDeployment(m *fleet.Member) {
	d := &m.Deployment
	holds := func(ok bool, otherwise string) {
		if !ok {
			panic(violation{"a deployment " + otherwise, m.ID})
		}
	}
	isPush := func(c fleet.Change) bool { return c.Kind == fleet.OfPush }
	isOther := func(c fleet.Change) bool { return !isPush(c) }

	holds(d.Push != 0 || d.LastSuccess == fleet.LastSuccess{}, "has a success without a push")
	holds(max(d.FilesPush, d.CreditedPush) <= d.Push, "counts for a later push than it has")

	holds(d.State != fleet.NoAttempt || reflect.ValueOf(d.LatestAttempt).IsZero(), "keeps parts of a forgotten attempt")
	holds(d.State == fleet.NoAttempt || d.Attempt != 0, "has an attempt without a grant")
	holds(!d.Started || d.State.Open(), "is started without an open attempt")
	holds(!d.Adopt || len(d.Carried) == 0, "carries changes without a script")

	holds(!d.Clean() || len(d.FailedWith) == 0, "is clean and failed")
	holds(!d.Clean() || !d.HalfApplied, "is clean and half applied")
	holds(!d.Clean() || !d.Interrupted, "is clean and interrupted")

	holds(!slices.ContainsFunc(d.Begun, isOther), "has begun something other than a push")
	holds(!slices.ContainsFunc(d.Pending, isPush), "has a pending push")
	holds((d.UnhealthySince != 0) == (d.Unhealthy != ""), "has the wrong time for its health")
}
