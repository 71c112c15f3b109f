// Package darwin implements host.Host with launchd. It builds on every Unix, so that its tests run on Linux.
//
// The service is a root daemon. Since macOS 15, other processes need a user's consent to reach the local network.
// This package calls launchctl itself, because kardianos/service cannot update a service, or use a package's plist.
package darwin
