//go:build linux && packages

package kit

import (
	"fmt"
	"testing"

	"pace-node/test/bundletest"
)

// BootVoters starts three voters with the old version. The first one can push /root/site to all of them.
func BootVoters(t *testing.T) []*Host {
	hosts := BootLAN(t, 3)
	first, key := hosts[0], bundletest.NewKey(t).File
	first.Found(Old)
	first.Trust(key)
	first.Copy(key, "/root/ops")
	first.Run("mkdir /root/site")
	for _, h := range hosts[1:] {
		h.Install(Old, first.Run("pacectl invite --key=/srv/ops.pub 2>/dev/null").Output)
		h.Await("mode", "learner")
		node := h.Node()
		first.Run(fmt.Sprintf("pace-node --cluster-admit=%s=10.79.0.%d:6680@%s", node.ID, h.Number, node.Key))
		h.Await("mode", "voter")
	}
	return hosts
}

// AwaitMachines waits until a host lists count machines whose field has a value.
func (h *Host) AwaitMachines(count int, field, value string) {
	const command = `test $(pacectl machines --json | grep -o '%q:%q' | wc -l) = %d || { pacectl machines; false; }`
	h.Until(fmt.Sprintf(command, field, value, count))
}
