//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pace-node/test/lab"
)

// The measurements in this file place the files that pace.yaml lists.

// writeSettings writes the first count files of a site's folder conf. Each has about 500 bytes.
func (r *run) writeSettings(site string, count int, value string) {
	lab.Check(r, os.MkdirAll(site+"/conf", 0o755))
	for file := range count {
		var text strings.Builder
		for line := range 20 {
			fmt.Fprintf(&text, "setting-%d-%d = %s\n", file, line, value)
		}
		lab.BundleFile(r, fmt.Sprintf("%s/conf/%d.conf", site, file), text.String())
	}
}

// writeList makes a site place its folder conf, and returns the destination.
func (r *run) writeList(site string) string {
	destination := lab.TempDir(r) + "/"
	lab.BundleFile(r, site+"/pace.yaml", "files: [{from: conf/, to: "+destination+"}]")
	return destination
}

// listedFiles pushes a folder of small files, and then changes one: first without a list, and then with one.
func listedFiles(files, fleetSize int) measurement {
	name := fmt.Sprint("files-", files)
	var rows []row
	for _, push := range []string{name + "-first", name + "-change"} {
		rows = append(rows, row{push + "-time", seconds, 0}, row{push + "-cpu", milliseconds, 0},
			row{push + "-writes", megabytes, 0}, row{push + "-writes-ratio", times, 2})
	}
	rows = append(rows, row{name + "-change-others", fileCount, mustBeZero},
		row{name + "-diff-time", seconds, 0}, row{name + "-diff-cpu", milliseconds, 0})

	return measurement{rows: rows, rounds: 1, measure: func(r *run) {
		count, learners := r.size(files, 3), r.size(fleetSize, 3)-1
		host, site := lab.NewHost(r), lab.TempDir(r)
		leader := r.node(host, "alder").Start()
		key, crowdPID := r.addTrustingCrowd(leader, host, host.Dir, learners)

		// measure records the time of a command, and what it costs an average learner.
		measure := func(name string, command func()) {
			cpu, written := lab.UsageOf(r, crowdPID).CPU, r.written(crowdPID)
			r.time(name+"-time", command)
			r.add(name+"-cpu", float64(lab.UsageOf(r, crowdPID).CPU-cpu)/float64(learners))
			r.add(name+"-writes", (r.written(crowdPID)-written)/float64(learners))
		}
		push := func() { leader.Run("push", site, "--key="+key, "--soak=0") }

		lab.Script(r, site+"/apply", "true")
		r.writeSettings(site, count, "plain")
		measure("plain-first", push)
		r.writeSettings(site, 1, "other")
		measure("plain-change", push)

		lab.Check(r, os.Remove(site+"/apply"))
		destination := r.writeList(site)
		r.writeSettings(site, count, "first")
		measure(name+"-first", push)
		placed := r.statAll(destination+"*", host.Dir+"/*-root"+destination+"*")
		if len(placed) != count*(learners+1) {
			r.Fatalf("the machines have %d files", len(placed))
		}

		r.writeSettings(site, 1, "second")
		measure(name+"-diff", func() {
			const differs = 3
			_, err := leader.Try("diff", site, "--key="+key)
			if exit, exited := errors.AsType[*exec.ExitError](err); !exited || exit.ExitCode() != differs {
				r.Fatalf("diff has found no difference: %v", err)
			}
		})
		measure(name+"-change", push)

		others := 0
		for path, old := range placed {
			now, err := os.Stat(path)
			lab.Check(r, err)
			isRewritten := !os.SameFile(old, now) || !old.ModTime().Equal(now.ModTime())
			if filepath.Base(path) == "0.conf" && !isRewritten {
				r.Fatalf("%s has not changed", path)
			}
			if filepath.Base(path) != "0.conf" && isRewritten {
				others++
			}
		}
		r.add(name+"-change-others", float64(others))
		for _, push := range []string{"-first", "-change"} {
			r.add(name+push+"-writes-ratio", r.last(name+push+"-writes")/r.last("plain"+push+"-writes"))
		}
	}}
}

// rendering builds 200 templates for each of 200 listed machines. Every twentieth template lists 50 other machines.
var rendering = measurement{
	rows:   []row{{"render-time", seconds, 5}, {"render-out-time", seconds, 0}},
	rounds: 3,
	measure: func(r *run) {
		count, site := r.size(200, 4), lab.TempDir(r)
		list := "values: {domain: example.org, admins: [alice, bob]}\n" +
			"files: [{from: conf/, to: /etc/shop/}]\nmachines:\n"
		lab.Check(r, os.Mkdir(site+"/conf", 0o755))
		for i := range count {
			list += fmt.Sprintf("  m%d: {labels: {role: r%d}, values: {addr: 10.0.0.%[1]d}}\n", i, i%4)

			text := strings.Repeat("setting = a value that is the same on every machine\n", 15) +
				`{{ .Name }}.{{ .Values.domain }} {{ .Values.addr }}:{{ .Values.port | default 80 }}
				{{ if eq .Labels.role "r0" }}{{ secret "password" | json }}{{ end }} {{ join "," .Values.admins }}`
			if i%20 == 0 {
				text += `{{ range machines "role=r0" }}server {{ .Name }} {{ .Values.addr }};{{ end }}`
			}
			lab.BundleFile(r, fmt.Sprintf("%s/conf/%d.tmpl", site, i), text)
		}
		lab.BundleFile(r, site+"/pace.yaml", list)

		workstation, out := r.node(lab.NewHost(r), "alder"), lab.TempDir(r)+"/out" // The node never starts.
		r.time("render-time", func() { workstation.Run("render", site) })
		r.time("render-out-time", func() { workstation.Run("render", site, "--out="+out) })
	},
}

// statAll describes the files that match any of the patterns, by path.
func (r *run) statAll(patterns ...string) map[string]fs.FileInfo {
	infos := map[string]fs.FileInfo{}
	for _, pattern := range patterns {
		paths, err := filepath.Glob(pattern)
		lab.Check(r, err)
		for _, path := range paths {
			infos[path], err = os.Stat(path)
			lab.Check(r, err)
		}
	}
	return infos
}

// idleWithFiles watches a learner with 1,000 placed files, and one without any. A machine looks for drift every five
// minutes, so each period has exactly one look. The first look after a push reads all files, and later ones do not.
var idleWithFiles = measurement{
	rows: slices.Concat(idleRows("files-idle-first", 0.05, 10), idleRows("files-idle", 0.05, 10),
		idleRows("files-idle-none", 0.05, 10)),
	rounds: 1, background: true,
	measure: func(r *run) {
		host, site := lab.NewHost(r), lab.TempDir(r)
		leader := r.node(host, "alder").Found()
		with, without := r.node(host, "birch").Join(leader), r.node(host, "cedar").Join(leader)
		key := host.Dir + "/key"
		host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
		leader.Run("trust", key+".pub")
		with.Run("trust", key+".pub")

		r.writeList(site)
		r.writeSettings(site, r.size(1000, 3), "first")
		leader.Run("push", site, "--key="+key, "--soak=0", "--only=birch")
		r.watch(5*time.Minute, map[string]*lab.Node{"files-idle-first": with})
		r.watch(5*time.Minute, map[string]*lab.Node{"files-idle": with, "files-idle-none": without})
	},
}
