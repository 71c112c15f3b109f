//go:build linux

package main

import (
	"crypto/rand"
	"time"

	"pace-node/test/lab"
)

// The measurements in this file push 1 MB to 80 learners behind a router that passes 2 Mbit/s in each direction.

const linkBitsPerSecond = 2_000_000

// thinLink is a site whose machines can reach each other.
var thinLink = measurement{
	rows: []row{
		{"site-time", seconds, 0}, {"site-traffic", copies, 3},
		{"site-offline", machines, mustBeZero}, {"site-run", seconds, 10},
	},
	rounds:  1,
	measure: func(r *run) { r.pushToSite("site", false) },
}

// isolatedSite is a site whose firewall drops all connections between its machines.
var isolatedSite = measurement{
	rows: []row{
		{"site-isolated-time", seconds, 0}, {"site-isolated-ratio", ofCopyTime, 1.25},
		{"site-isolated-traffic", copies, 0},
		{"site-isolated-offline", machines, mustBeZero}, {"site-isolated-run", seconds, 10},
	},
	rounds: 1, background: true,
	measure: func(r *run) { r.pushToSite("site-isolated", true) },
}

// pushToSite records the rows that start with name. While the bundle travels, it runs a command on all machines.
func (r *run) pushToSite(name string, isolated bool) {
	count, size := r.size(80, 2), r.size(1_000_000, 20_000)
	near, far, router := lab.RoutedHosts(r)
	leader := r.networkNode(near, "alder", "--discovery=").Start()
	leader.Retry("set", "enrollment.per-source=64")

	dir := lab.TempDir(r)
	far.Mount("tmpfs", dir, "mode=0700") // Real machines do not share one disk.
	key, _ := r.addTrustingCrowd(leader, far, dir, count)
	if isolated {
		far.Filter("input", "iifname lo drop")
	}

	folder := lab.TempDir(r)
	data := make([]byte, size)
	rand.Read(data)
	lab.BundleFile(r, folder+"/data", string(data))
	lab.Script(r, folder+"/apply", "test -s data")

	router.Throttle(linkBitsPerSecond, "eth0", "eth1")
	crossed := far.Count("input", "iifname eth0") // The router would also count the packets that its queue drops.
	began := time.Now()
	pushed := make(chan error, 1)
	go func() {
		_, err := leader.Try("push", folder, "--key="+key, "--soak=0")
		pushed <- err
	}()

	r.poll("the bundle travels", 100*time.Millisecond, func() bool { return crossed() > size/4 })
	r.time(name+"-run", func() { leader.Run("run", "--all", "--key="+key, "--", "true") })

	offline := map[string]bool{}
	r.poll("all machines have the bundle", time.Second, func() bool {
		fleet := leader.Fleet()
		for _, m := range fleet.Members {
			if m.Status == "offline" {
				offline[m.ID] = true
			}
		}
		return fleet.AllHaveBundle()
	})
	took := time.Since(began)
	lab.Check(r, <-pushed)

	r.add(name+"-time", float64(took))
	r.add(name+"-ratio", took.Seconds()/(float64(count*size*8)/linkBitsPerSecond))
	r.add(name+"-traffic", float64(crossed())/float64(size))
	r.add(name+"-offline", float64(len(offline)))
}
