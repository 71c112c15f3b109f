//go:build !formatnext

package fleet

// Format is the newest format of commands and snapshots that this build reads. Raise it with any change to either.
const Format = 1

var testSettings []SettingInfo // see format_next.go
