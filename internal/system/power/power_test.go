package power

import "testing"

// This test must never call Reboot: if the rule were broken, it would reboot the developer's machine.
func TestOrdinaryProcessCannotReboot(t *testing.T) {
	t.Setenv("XPC_SERVICE_NAME", "io.pace.node")
	if (System{}).CanReboot() {
		t.Error("a test counts as the installed service")
	}
}
