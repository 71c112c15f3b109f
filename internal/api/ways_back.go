package api

import (
	"context"
	"strings"

	"pace-node/internal/util/display"
)

// WaysBackIn returns a warning for each way in which a removed machine can join again with a new key, and no approval.
// It names every open invite, because the fleet cannot know which invites are on that machine's disk.
func WaysBackIn(ctx context.Context, send Caller, fleetID string) (warnings []string) {
	const (
		joinsAgain = "a removed machine can join again with a new key "
		advice     = ". If you no longer control its disk, run this before you change any secret: "
	)

	invites, err := ListInvites.Call(ctx, send, None{})
	var joins EnrollList
	if err == nil {
		joins, err = ListJoins.Call(ctx, send, None{})
	}
	// A voter that has just removed itself answers for its new fleet of one, which has no invites.
	if err != nil || joins.FleetID != fleetID {
		return []string{joinsAgain + "while an invite is open or auto-approve is on. If you no longer control its " +
			"disk, end both, and then change its secrets. For the steps, read: pacectl help docs/recovery/break-in.md"}
	}

	var open []string
	for _, invite := range invites.Invites {
		if invite.IsOpen() {
			open = append(open, display.Argument(invite.ID))
		}
	}
	if len(open) > 0 {
		warnings = append(warnings,
			joinsAgain+"if it knows an open invite"+advice+"pacectl invite revoke "+strings.Join(open, " "))
	}
	if joins.Window.Armed {
		warnings = append(warnings, joinsAgain+"while auto-approve is on"+advice+"pacectl approve --all-for=off")
	}
	return warnings
}
