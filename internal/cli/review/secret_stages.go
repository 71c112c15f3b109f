package review

// A new password must reach a database and its applications within a short time.
// This file finds the absent stage that would leave some of them with the old one.

import (
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/util/slicesx"
)

// SplitBySecret returns a warning if some machines would get a secret's new value, while later ones wait for a stage
// that cannot go on. to is the secret's selector.
func SplitBySecret(f *session.Fleet, to []string) ([]string, error) {
	ordered := slicesx.Filter(f.TargetPushes(), func(push api.Pushed) bool { return len(push.Order) > 0 })
	if len(ordered) == 0 {
		return nil, nil
	}
	members, err := f.Session.AllMembers()
	if err != nil {
		return nil, err
	}

	secret := fleet.Secret{To: to}
	d := delivery{fleet: f}
	d.configured = slicesx.Filter(members, func(m session.Member) bool { return m.Target != 0 })
	d.recipients = slicesx.Filter(d.configured, func(m session.Member) bool { return secret.Selects(m.ID, m.Labels) })
	d.lacksVoter = slices.ContainsFunc(members, func(m session.Member) bool {
		return m.Role == fleet.RoleVoter && m.Status == api.Offline
	})

	for _, push := range ordered {
		for stage := range push.Order {
			if warning := d.splitAt(push.Order, stage); warning != nil {
				return warning, nil
			}
		}
	}
	return nil, nil
}

// delivery is the machines that decide how far a secret's new value gets.
type delivery struct {
	fleet      *session.Fleet
	configured []session.Member // they have a push
	recipients []session.Member // those of configured that the secret selects
	lacksVoter bool             // a voter is offline, so no other voter changes
}

func isAvailable(m session.Member) bool { return m.Status != api.Offline && m.Hold == nil }

// splitAt returns the warning about one stage, or nil.
func (d delivery) splitAt(order fleet.Order, stage int) []string {
	f := d.fleet
	isInStage := func(m session.Member) bool { return order.StageOf(m.Record()) == stage }
	stuck := d.inStuckGroups(slicesx.Filter(d.recipients, isInStage))
	cause := "which has no machine"
	if len(stuck) > 0 {
		cause = "where " + ui.List(stuck) + " cannot change now (offline, held, or waiting for a voter)"
	} else if slices.ContainsFunc(d.configured, isInStage) {
		return nil
	}

	isStuck := map[string]bool{}
	for _, name := range stuck {
		isStuck[name] = true
	}
	var ahead, behind []string
	for _, m := range slicesx.Filter(d.recipients, isAvailable) {
		if f.Push(m.Target).Order.Equal(order) && order.StageOf(m.Record()) > stage {
			behind = append(behind, f.Name(m))
		} else if !isStuck[f.Name(m)] {
			ahead = append(ahead, f.Name(m))
		}
	}
	if len(ahead) == 0 || len(behind) == 0 {
		return nil
	}
	return []string{
		fmt.Sprintf("%s would get the new value first. But %s would wait for the stage %s, %s.",
			ui.List(ahead), ui.List(behind), f.DescribeSelector(order[stage].Only), cause),
		"If they need the same value, as with a password, their service fails meanwhile.",
		"Bring that stage back first. Or go on, and run the --skip that this command then prints.",
	}
}

// inStuckGroups names those of the members in whose group no member can start an attempt.
func (d delivery) inStuckGroups(members []session.Member) []string {
	canStart := map[string]bool{} // by group
	for _, m := range members {
		if isAvailable(m) && (m.Role == fleet.RoleLearner || !d.lacksVoter) {
			canStart[m.Record().Group()] = true
		}
	}
	isStuck := func(m session.Member) bool { return !canStart[m.Record().Group()] }
	return slicesx.Map(slicesx.Filter(members, isStuck), d.fleet.Name)
}
