// Package version holds the version that the linker sets.
package version

import "runtime"

// Version is the release, set at link time from git (-X pace-node/internal/util/version.Version=…).
var Version = "0.0.0-dev"

// Platform is this build's GOOS/GOARCH.
func Platform() string { return runtime.GOOS + "/" + runtime.GOARCH }
