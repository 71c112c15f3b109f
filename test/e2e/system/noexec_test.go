//go:build e2e

package system

import (
	"fmt"
	"strings"
	"testing"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

func TestNoexecMountIsNamed(t *testing.T) {
	t.Parallel()
	alder := nodeWithDisk(lab.NewLAN(t), "alder").Found()
	key := bundletest.NewKey(t)
	alder.Run("trust", key.File+".pub")
	site := t.TempDir()
	lab.Script(t, site+"/apply", "echo it ran")

	says := func(args ...string) string { return fmt.Sprint(alder.Try(args...)) }
	alder.Run("push", site, "--key="+key.File, "--soak=0")
	if report := says("doctor"); strings.Contains(report, "with noexec") {
		t.Fatalf("control: doctor finds a fault in a normal mount:\n%s", report)
	}

	alder.Host.Run("mount", "-o", "remount,noexec", alder.Host.Dir)
	lab.Contains(t, says("doctor"), "with noexec")
	alder.Run("apply", "alder", "--no-wait")
	lab.Until(t, "the machine is blocked by its mount", func() (bool, any) {
		status := says("show", "alder")
		return strings.Contains(status, "blocked") && strings.Contains(status, "with noexec"), status
	})
}
