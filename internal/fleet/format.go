//go:build !formatnext

package fleet

// Format is the newest format of commands and snapshots that this build reads.
// Raise it with any change to a command, a rule or a limit. docs/design/state.md has the steps.
const Format = 1

// The rest of this file is empty. format_next.go fills it in, to stand for the next version in tests.

var testSettings []SettingInfo

// TestDetails is empty without the build tag formatnext.
type TestDetails struct{}

var ownTestDetails TestDetails

func (*TestDetails) testFields() []field { return nil }
