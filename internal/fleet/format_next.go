//go:build formatnext

package fleet

// With the build tag formatnext, this file replaces format.go. The build then stands for a future version of pace-node,
// with a newer format of commands and snapshots, one more setting, and one more detail about each machine.

// Format is higher with the build tag formatnext, so that tests can upgrade between two builds that really differ.
const Format = 4

var testSettings = []SettingInfo{{Name: "format.next", Default: "false", Since: Format}} // has no effect

// TestDetails gives a machine's record one more field.
type TestDetails struct{ Location string }

var ownTestDetails = TestDetails{Location: "known only to the next version"}

func (d *TestDetails) testFields() []field { return []field{{1000, &d.Location}} }
