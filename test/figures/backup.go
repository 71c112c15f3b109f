//go:build linux

package main

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"

	"pace-node/test/lab"
)

// backupCosts backs up a fleet with one large file, and restores it. A new machine must then get that file.
var backupCosts = measurement{
	rows:   []row{{"cost-backup-memory", megabytes, 200}, {"cost-restore-memory", megabytes, 200}},
	rounds: 1,
	measure: func(r *run) {
		host, site := lab.NewHost(r), lab.TempDir(r)
		key, backup := host.Dir+"/key", host.Dir+"/fleet.backup"
		passphrase := "--passphrase-file=" + lab.WriteFile(r, host.Dir+"/passphrase", "five words are a passphrase")
		host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)

		size := r.size(r.backupMegabytes, 1) * 1e6
		r.writeRandom(site+"/data", size)
		lab.Script(r, site+"/apply", checkSize("data", size))
		alder := r.node(host, "alder").Start()
		alder.Run("trust", key+".pub")
		alder.Run("push", site, "--key="+key, "--soak=0")
		lab.Check(r, os.RemoveAll(site))

		r.add("cost-backup-memory", r.peakMemory(alder, "backup", backup, passphrase))
		fleetID, _, _ := strings.Cut(alder.Fleet().ID, "@")
		alder.Stop()
		lab.Check(r, os.RemoveAll(alder.Dir))

		restored := r.node(host, "alder")
		r.add("cost-restore-memory", r.peakMemory(restored, "restore", backup, passphrase, "--yes"))
		restored.Run("trust", key+".pub")
		lab.Leader(restored.Start())
		restored.Run("recover", "--confirm="+restored.Status().Key, "--fleet-id="+fleetID, "--key="+key, "--yes")
		restored.Run("rollout", "resume")

		lab.Check(r, os.Mkdir(host.Dir+"/m0", 0o700))
		host.Run("cp", restored.Dir+"/trusted-keys", host.Dir+"/m0")
		r.joinCrowd(r.compileCrowd(), restored, host, host.Dir, 1)
		restored.AwaitFleet("has configured the new machine", lab.Fleet.AllHaveBundle)
	},
}

// peakMemory runs pacectl for a node, and returns the most memory that the command had at any time.
func (r *run) peakMemory(n *lab.Node, args ...string) float64 {
	// A child's peak starts at that of its parent, so reset that: see proc_pid_clear_refs(5).
	debug.FreeOSMemory()
	lab.Check(r, os.WriteFile("/proc/self/clear_refs", []byte("5"), 0))

	cmd := lab.Command(append([]string{filepath.Dir(n.Binary) + "/pacectl", "--state-dir=" + n.Dir}, args...)...)
	_, err := n.Host.Output(cmd)
	lab.Check(r, err)
	return float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) * 1024
}
