//go:build e2e

// Package arm runs the builds for ARM Linux under qemu's user-mode emulation. To run it, use "make test-arm".
package arm

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

// emulated prepares a node that runs the build for a processor, such as arm64, in an emulator.
func emulated(t *testing.T, lan *lab.LAN, processor, emulator string) *lab.Node {
	folder := lab.TempDir(t)
	build := lab.Built("linux-" + processor + "/pace-node")
	for _, name := range []string{"pace-node", "pacectl"} {
		lab.Script(t, filepath.Join(folder, name), fmt.Sprintf(`exec %s -0 %s %s "$@"`, emulator, name, build))
	}

	node := lan.Host().Node(processor)
	node.Binary = filepath.Join(folder, "pace-node")
	return node
}

func TestARMBuildsJoinAndApplyABundle(t *testing.T) {
	lan := lab.NewLAN(t)
	leader := lan.Host().Node("amd64").Found()
	arm64 := emulated(t, lan, "arm64", "qemu-aarch64-static").Join(leader)
	arm := emulated(t, lan, "arm", "qemu-arm-static").Join(leader)

	key := bundletest.NewKey(t)
	for _, node := range []*lab.Node{leader, arm64, arm} {
		node.Run("trust", key.File+".pub")
	}

	site, traces := t.TempDir(), t.TempDir()
	lab.Script(t, site+"/apply", "touch "+traces+"/$PACE_NAME")
	leader.Run("push", site, "--key="+key.File, "--soak=0")

	for _, node := range []*lab.Node{arm64, arm} {
		_, err := os.Stat(filepath.Join(traces, node.Name))
		lab.Check(t, err)
	}
}
