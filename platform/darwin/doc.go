// Package darwin implements host.Host with launchd. It builds on every Unix, so that its tests run on Linux.
package darwin
