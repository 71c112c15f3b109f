// Package packaging embeds the packages' files that --install-service also writes.
package packaging

import _ "embed" // the files below

var (
	// Unit is the Linux packages' unit. Its program is /usr/bin/pace-node.
	//go:embed linux/pace-node.service
	Unit string
	// BundleSocket activates BundleService.
	//go:embed linux/pace-node-bundle.socket
	BundleSocket string
	// BundleService runs bundles as root. Its program is /usr/bin/pace-node.
	//go:embed linux/pace-node-bundle.service
	BundleService string
	// Daemon is the macOS package's launchd daemon. Its program is /opt/pace-node/bin/pace-node.
	//go:embed macos/io.pace.node.plist
	Daemon string
)
