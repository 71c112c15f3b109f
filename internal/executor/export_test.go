package executor

import "context"

// Serve is the root unit's loop.
var Serve = serve

// ForceSigners is Runner.FollowSigners without the checks on the service's side.
func ForceSigners(ctx context.Context, r *Runner, self Identity, versions []string) error {
	return r.backend.followSigners(ctx, self, versions)
}

// NoPower is the Power of a machine that never reboots.
type NoPower = noPower
