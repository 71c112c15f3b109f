//go:build linux

package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/util/async"
	"pace-node/test/lab"
)

// startSSH lets "ssh voter" on the workstation reach a real sshd on the leader's host. The two may be the same host.
// settings are further lines of sshd_config.
func (r *run) startSSH(workstation *lab.Host, leader *lab.Node, key string, settings ...string) {
	host := leader.Host
	host.Mount("tmpfs", "/run", "mode=0755")
	host.Run("mkdir", "/run/sshd")
	workstation.ReplaceFile("/etc/ssh/ssh_config", fmt.Sprintf(`HostName %s
IdentityFile %s
IdentityAgent none
StrictHostKeyChecking no
UserKnownHostsFile %s/known_hosts
LogLevel error
`, host.Addr, key, workstation.Dir))
	config := lab.WriteFile(r, host.Dir+"/sshd_config", fmt.Sprintf(`ListenAddress %[4]s
HostKey %[1]s
AuthorizedKeysFile %[1]s.pub
StrictModes no
UsePAM no
Subsystem sftp internal-sftp
# Another HOME keeps root's shell profile out of the measurement.
SetEnv HOME=/run PATH=%[2]s:/usr/bin:/bin PACE_STATE_DIR=%[3]s
`, key, filepath.Dir(r.binary()), leader.Dir, host.Addr)+strings.Join(settings, "\n"))

	host.Background(lab.Command("/usr/sbin/sshd", "-D", "-f", config))
	lab.Until(r, "sshd accepts the key", func() (bool, any) {
		_, err := workstation.Output(lab.Command("ssh", "voter", "true"))
		return err == nil, err
	})
}

// runAgainstSSH runs true on 50 machines: with pacectl over one ssh connection, and with 50 connections.
var runAgainstSSH = measurement{
	rows:   []row{{"run-50-pacectl", milliseconds, 0}, {"run-50-ssh", milliseconds, 0}, {"run-50-ratio", ratio, 0.25}},
	rounds: 1,
	measure: func(r *run) {
		count := r.size(50, 3)
		leader, key := r.trustingFleet(count)
		host := leader.Host
		r.startSSH(host, leader, key)

		for round := range r.size(5, 1) {
			r.time("run-50-pacectl", func() {
				host.Run("env", "XDG_CONFIG_HOME="+host.Dir, filepath.Dir(r.binary())+"/pacectl",
					"run", "--all", "--via=voter", "--key="+key, "--", "true")
			})
			r.time("run-50-ssh", func() {
				failures := make([]error, count)
				async.Parallel(failures, 10, func(i int, _ error) { // sshd drops connections beyond ten at once.
					_, failures[i] = host.Output(lab.Command("ssh", "voter", "true"))
				})
				lab.Check(r, errors.Join(failures...))
			})
			r.add("run-50-ratio", r.values["run-50-pacectl"][round]/r.values["run-50-ssh"][round])
		}
	},
}

// runOnMany runs true on 1,000 machines, then a command with the largest output, and then true on a quarter of them.
var runOnMany = measurement{
	rows: []row{
		{"run-1000-time", seconds, 0}, {"run-1000-leader-memory", megabytes, 150},
		{"run-1000-loud-time", seconds, 0}, {"run-1000-loud-leader-memory", megabytes, 150},
		{"run-1000-leader-sends", megabytes, 0}, {"run-1000-quarter-leader-sends", megabytes, 0},
	},
	rounds: 1,
	measure: func(r *run) {
		host := lab.NewHost(r)
		dir := lab.TempDir(r)
		host.Mount("tmpfs", dir, "mode=0700") // Real machines do not share one disk.
		count := r.size(1000, 4)
		leader, key := r.trustingFleetIn(host, dir, count)
		_, port, err := net.SplitHostPort(leader.Endpoint)
		lab.Check(r, err)
		sent := host.Count("output", "tcp sport "+port)

		run := func(machines []string, script string) {
			command := strings.Fields("-- " + script)
			leader.Run(slices.Concat([]string{"run", "--key=" + key}, machines, command)...)
		}
		measureAll := func(name, script string) {
			// This resets the peak, so that the joins do not count: see proc_pid_clear_refs(5).
			lab.Check(r, os.WriteFile(fmt.Sprint("/proc/", leader.PID(), "/clear_refs"), []byte("5"), 0))
			r.time(name+"-time", func() { run([]string{"--all"}, script) })
			r.add(name+"-leader-memory", float64(lab.UsageOf(r, leader.PID()).PeakMemory))
		}

		before := sent()
		measureAll("run-1000", "true")
		r.add("run-1000-leader-sends", float64(sent()-before))
		measureAll("run-1000-loud", "seq 20000")

		var quarter []string
		for i := range count / 4 {
			quarter = append(quarter, fmt.Sprint("m", i))
		}
		before = sent()
		run(quarter, "true")
		r.add("run-1000-quarter-leader-sends", float64(sent()-before))
	},
}
