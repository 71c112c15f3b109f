//go:build linux && packages && nightly

package accept

import (
	"testing"

	"pace-node/test/packages/kit"
)

// This is the program that a person runs on a real machine.
func TestDebian(t *testing.T) {
	h := kit.Boot(t)
	h.Copy(kit.Prepared(t, kit.Old+"/*.deb"), "/root/old.deb")
	h.Copy(kit.Prepared(t, kit.New+"/*.deb"), "/root/new.deb")
	h.Copy(kit.Prepared(t, "unpacked/usr/bin/pace-node"), "/root/leader")
	h.Copy(kit.Prepared(t, "acceptance"), "/root/acceptance")
	t.Log(h.Run("/root/acceptance -disposable -test.v").Output)
}
