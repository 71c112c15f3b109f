package process

// systemd kills all processes in a service's cgroup when the service stops. This file takes the daemons out of it.
// Call its functions only if this process is the main process of a systemd service.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// systemd does not answer while it reloads, and forgets its connections when it is upgraded.
const (
	releaseTimeout = 30 * time.Second // for all tries
	scopeTimeout   = 3 * time.Second  // for one try
)

// releasing keeps two programs that end together from moving the same daemon.
var releasing sync.Mutex

// ReleaseDaemons moves the daemons of this process's service to a scope, which is the kind of unit that a login has.
// They then run until they exit, or until the machine shuts down.
// After a failure, it asks isPointless whether the daemons may stay where they are.
func ReleaseDaemons(isPointless func() bool) error {
	releasing.Lock()
	defer releasing.Unlock()
	deadline := time.Now().Add(releaseTimeout)

	// A daemon may start or end a process during the move, so repeat until none is left.
	err := errors.New("new ones keep appearing")
	for left := daemons(); len(left) > 0; left = daemons() {
		if time.Now().After(deadline) {
			return fmt.Errorf("systemd has not taken over %s: %w", left[0].name, err)
		}
		if failure := startScope(left); failure != nil {
			if isPointless() {
				return nil
			}
			err = failure
			time.Sleep(leftoverPoll)
		}
	}
	return nil
}

// startScope moves processes to a new scope. It uses systemd's own socket, because a machine may have no D-Bus.
func startScope(processes []liveProcess) error {
	ctx, cancel := context.WithTimeout(context.Background(), scopeTimeout)
	defer cancel()
	manager, err := systemd.NewSystemdConnectionContext(ctx)
	if err != nil {
		return err
	}
	defer manager.Close()

	var pids []uint32
	for _, p := range processes {
		pids = append(pids, uint32(p.pid))
	}
	ended := make(chan string, 1)
	name := "pace-daemon-" + rand.Text()[:8] + ".scope"
	_, err = manager.StartTransientUnitContext(ctx, name, "fail", []systemd.Property{
		systemd.PropDescription("Daemons that a script of pace-node has started"),
		systemd.PropPids(pids...),
		// A shutdown must stop a daemon while it still has its disks and its network.
		systemd.PropAfter("basic.target", "network.target", "remote-fs.target"),
		{Name: "CollectMode", Value: dbus.MakeVariant("inactive-or-failed")},
	}, ended)
	if err != nil {
		return err
	}

	select {
	case result := <-ended:
		if result != "done" {
			return fmt.Errorf("starting their scope ended with %q", result)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// EndDaemons ends the daemons that are still in this process's service. systemd would kill them without SIGTERM.
func EndDaemons() {
	terminateAll(daemons, func(all []liveProcess) {
		for _, p := range all {
			sendTerm(p.pid)
		}
	})
}

// daemons returns the processes of this process's cgroup that do not descend from it.
// That is how a daemon looks: its first parent has exited, and a process such as init has adopted it.
func daemons() []liveProcess {
	list, _ := os.ReadFile(ownCgroup() + "/cgroup.procs") // systemd cannot run without that file.
	return describe(slices.DeleteFunc(parsePIDs(strings.Fields(string(list))), func(pid int) bool {
		return slices.Contains(lineage(pid), os.Getpid())
	}))
}

// ownCgroup returns the folder of the cgroup in which systemd keeps this process. The format is in cgroups(7).
func ownCgroup() string {
	data, _ := os.ReadFile("/proc/self/cgroup")
	paths := map[string]string{} // by the hierarchy's controllers
	for line := range strings.Lines(string(data)) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); len(fields) == 3 {
			paths[fields[1]] = fields[2]
		}
	}

	if path, isVersion1 := paths["name=systemd"]; isVersion1 {
		return "/sys/fs/cgroup/systemd" + path
	}
	return "/sys/fs/cgroup" + paths[""] // The line of cgroup version 2 names no controllers.
}
