//go:build e2e

// Package system tests how the node deals with its operating system: ports, disks, clocks and containers.
package system

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"pace-node/test/lab"
)

func TestSecondNodeLeavesTheFirstAlone(t *testing.T) {
	t.Parallel()
	host := lab.NewLAN(t).Host()
	first := host.Node("first", "--discovery-reply-port=6682").Start()

	second := host.Node("second")
	second.FailsToStart("6674", "--listen")
	second.Flags = append(second.Flags, "--listen=:7674")
	second.FailsToStart("6680", "--listen-raft")
	second.Flags = append(second.Flags, "--listen-raft=:7680", "--discovery-reply-port=6682")
	second.FailsToStart("6682", "--discovery-reply-port")
	second.Flags, second.Dir = second.Flags[:2], first.Dir
	second.FailsToStart(first.Dir, "--state-dir")
	first.Commit()

	first.Kill()
	second.Start()
}

func TestAdminPortInUseIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder")
	n.Host.Serve(n.Admin, http.NotFoundHandler())
	n.Start().Raises("admin-endpoint-off")
}

// Administrators write firewall rules from --print-surfaces.
func TestOpensExactlyThePrintedPorts(t *testing.T) {
	t.Parallel()
	n := lab.NewLAN(t).Host().Node("alder", "--discovery-reply-port=6682").Start()
	printed := regexp.MustCompile(`(tcp|udp)/\d+`).FindAllString(n.Run("--print-surfaces", n.Flags[0]), -1)

	var open []string
	for line := range strings.Lines(n.Host.Run("ss", "-Hlntu")) {
		fields := strings.Fields(line) // protocol, state, two queues, address
		open = append(open, fields[0]+"/"+fields[4][strings.LastIndex(fields[4], ":")+1:])
	}
	slices.Sort(printed)
	slices.Sort(open)
	if !slices.Equal(printed, slices.Compact(open)) {
		t.Errorf("printed %q, but opened %q", printed, open)
	}
}

// As process 1, the node reaps orphans and stops cleanly. It also follows the container's host name.
func TestProcessOneOfAContainer(t *testing.T) {
	t.Parallel()
	host := lab.NewLAN(t).Host()
	helper := lab.Script(t, host.Dir+"/helper", `sleep 600 &
hostname renamed
echo '{"configuration":{"greeting":"hello"}}'`)
	n := host.Node("", "--provision-helper="+helper)
	n.Namespaces = syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS
	n.Start().AwaitGreeting("hello")

	lab.Until(t, "the helper's child is reaped", func() (bool, any) {
		pid := strconv.Itoa(n.PID())
		names := host.Run("ps", "-o", "comm=", "--pid", pid, "--ppid", pid)
		return !strings.Contains(names, "sleep") && !strings.Contains(names, "helper"), names
	})
	n.AwaitFleet("has the new name", func(f lab.Fleet) bool { return f.Member("renamed").ID != "" })
	n.Stop()
}
