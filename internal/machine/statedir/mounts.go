package statedir

import "pace-node/internal/system/mounts"

// MountPoints returns the folders at which file systems are mounted; see mounts.Points.
func MountPoints() []string { return mounts.Points() }
