//go:build linux && packages

package kit

import (
	"fmt"
	"testing"

	"pace-node/test/bundletest"
)

// BootFleet starts a fleet whose voters come first. The first one can push /root/site to all machines.
func BootFleet(t *testing.T, version string, voters, learners int) []*Host {
	hosts := BootLAN(t, voters+learners)
	first := hosts[0]
	first.FoundFleet(version)
	for _, h := range hosts[1:] {
		h.Install(version, first.Invite())
		h.Await("mode", "learner")
	}
	for _, h := range hosts[1:voters] {
		node := h.Node()
		// While the fleet has exactly two voters, a stall of either interrupts the command. It is safe to repeat.
		first.Until(fmt.Sprintf("pace-node --cluster-admit=%s=10.79.0.%d:6680@%s", node.ID, h.Number, node.Key))
		h.Await("mode", "voter")
	}
	return hosts
}

// FoundFleet makes the host a fleet of one that can push /root/site.
func (h *Host) FoundFleet(version string) {
	key := bundletest.NewKey(h.t).File
	h.Found(version)
	h.Trust(key)
	h.Copy(key, "/root/ops")
	h.Run("mkdir /root/site")
}

// Invite returns the setting PACE_JOIN for the fleet of FoundFleet.
func (h *Host) Invite() string { return h.Run("pacectl invite --key=/srv/ops.pub 2>/dev/null").Output }

// AwaitMachines waits until a host lists count machines whose field has a value.
func (h *Host) AwaitMachines(count int, field, value string) {
	const command = `test $(pacectl machines --json | grep -o '%q:%q' | wc -l) = %d || { pacectl machines; false; }`
	h.Until(fmt.Sprintf(command, field, value, count))
}
