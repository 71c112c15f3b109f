//go:build linux

package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"pace-node/test/lab"
)

// The measurements in this file count IP bytes, for machines and operators on metered links.

const month = 30 * 24 * time.Hour

// idleTraffic counts what an idle learner exchanges with its three voters, with and without a provisioning helper.
// Its beacons do not count, because they stay on its own network.
var idleTraffic = measurement{
	rows:   []row{{"quiet-learner", megabytesAMonth, 60}, {"quiet-learner-helper", megabytesAMonth, 0}},
	rounds: 1, background: true,
	measure: func(r *run) {
		counters := map[string]func() int{
			"quiet-learner":        r.countLearner(),
			"quiet-learner-helper": r.countLearner(r.helperFlag(lab.NewHost(r))),
		}
		r.sleep(90 * time.Second) // Let the joins finish. The next reading of facts then falls into the measurement.

		before := map[string]int{}
		for name, count := range counters {
			before[name] = count()
		}
		began := time.Now()
		r.sleep(4 * time.Minute) // a multiple of the period of every regular message
		months := float64(time.Since(began)) / float64(month)

		for name, count := range counters {
			r.add(name, float64(count()-before[name])/months)
		}
	},
}

// votersOnLAN starts three voters, each on its own host. join adds a learner on another.
func (r *run) votersOnLAN(flags ...string) (voters []*lab.Node, join func(name string) *lab.Node) {
	lan := lab.NewLAN(r)
	node := func(name string, flags ...string) *lab.Node {
		return r.networkNode(lan.Host(), name, flags...)
	}

	voters = lab.Voters(node("alder", flags...), node("birch", flags...), node("cedar", flags...))
	return voters, func(name string) *lab.Node {
		leader, _ := lab.Leader(voters...)
		return node(name).Join(leader)
	}
}

// countLearner starts three voters and a learner. count returns the learner's TCP traffic so far, in both directions.
func (r *run) countLearner(voterFlags ...string) (count func() int) {
	voters, join := r.votersOnLAN(voterFlags...)
	learner := join("dogwood")
	r.poll("the learner has reported its facts", 100*time.Millisecond, func() bool {
		shown, _ := lab.Query[struct {
			Member struct{ Facts map[string]string }
		}](voters[0], "show", "dogwood")
		return shown.Member.Facts["disk-free"] != ""
	})

	received := learner.Host.Count("input", "iifname eth0 meta l4proto tcp")
	sent := learner.Host.Count("output", "oifname eth0 meta l4proto tcp")
	return func() int { return received() + sent() }
}

// offline measures the price of little traffic: the time until all three voters miss a learner that fell silent.
var offline = measurement{
	rows:   []row{{"offline-unplugged", seconds, 120}, {"offline-frozen", seconds, 120}},
	rounds: 1, background: true,
	measure: func(r *run) {
		voters, join := r.votersOnLAN()
		unplugged := join("unplugged")
		frozen := join("frozen")
		r.sleep(85 * time.Second) // The worst moment is just after a keep-alive.

		unplugged.Host.Filter("input", "policy drop")
		unplugged.Host.Filter("output", "policy drop")
		lab.Check(r, syscall.Kill(frozen.PID(), syscall.SIGSTOP))
		began := time.Now()

		missed := map[string]bool{}
		r.poll("both learners are offline", 2*time.Second, func() bool {
			for _, name := range []string{"unplugged", "frozen"} {
				showsOnline := func(voter *lab.Node) bool { return voter.Fleet().Member(name).Status == "online" }
				if !slices.ContainsFunc(voters, showsOnline) && !missed[name] {
					missed[name] = true
					r.add("offline-"+name, float64(time.Since(began)))
				}
			}
			return len(missed) == 2
		})
	},
}

// watchTraffic counts what reaches a workstation over ssh, while a command waits a minute for 200 machines.
var watchTraffic = measurement{
	rows:   []row{{"watch-push", megabytesAMinute, 1}, {"watch-run", megabytesAMinute, 1}},
	rounds: 1,
	measure: func(r *run) {
		leader, key := r.trustingFleet(r.size(200, 3))
		host := leader.Host
		r.startSSH(host, leader, key)
		received := host.Count("input", "tcp sport 22")

		measure := func(name string, args ...string) {
			pacectl := []string{"env", "XDG_CONFIG_HOME=" + host.Dir, filepath.Dir(r.binary()) + "/pacectl"}
			before := received()
			began := time.Now()
			host.Run(slices.Concat(pacectl, args[:1], []string{"--via=voter", "--key=" + key}, args[1:])...)
			r.add(name, float64(received()-before)/time.Since(began).Minutes())
		}

		// The canary, the waves of learners and the voter each soak, so machines change state all the time.
		site := lab.TempDir(r)
		lab.Script(r, site+"/apply", "true")
		measure("watch-push", "push", site, fmt.Sprintf("--soak=%ds", r.size(6, 0)))
		measure("watch-run", "run", "--all", "--", "sleep", fmt.Sprint(r.size(50, 0)))
	},
}
