//go:build !formatnext

package fleet

// Format is the newest format of commands and snapshots that this build reads.
// A change to a command, a rule or a limit needs a new one, and must leave the older formats as they are.
// docs/design/state.md has the steps.
const Format = 3

// The declarations below are empty placeholders. With the build tag formatnext, format_next.go replaces this file and
// fills them in. Tests use that build as the next version of pace-node.

var testSettings []SettingInfo

// TestDetails is empty without the build tag formatnext.
type TestDetails struct{}

var ownTestDetails TestDetails

func (*TestDetails) testFields() []field { return nil }
