//go:build formatnext

package fleet

// Format is higher with the build tag formatnext, so that tests can upgrade between two builds that really differ.
const Format = 2

var testSettings = []SettingInfo{{"format.next", "false", 0, 0, "has no effect; tests the next format", 2}}
