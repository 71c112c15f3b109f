package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
	"pace-node/internal/queue"
)

var (
	firstThree = []string{"alder", "birch", "cedar"}
	joiners    = firstThree[1:]
)

func (d *demo) discover() {
	d.start("alder")
	// Fleets that are founded within one second are equally old, and any of them could win.
	founded := time.Now().Unix()
	d.await("alder to be the oldest", func() bool { return time.Now().Unix() > founded })
	for _, name := range joiners {
		d.start(name)
	}

	for _, name := range joiners {
		d.await(name+" to find a fleet", func() bool { return d.node(name).Joining != nil })
	}
	d.showMetrics("birch", "^pace_discovery_(beacons_heard|challenges_sent|proofs_verified)")
	prompt("", "grep Found birch.log")
	d.await("birch to log that", func() bool { return strings.Contains(d.read("birch.log"), "Found") })
	d.grep("^.*Found", d.read("birch.log"))
}

// showMetrics prints those of a machine's metrics that match a pattern.
func (d *demo) showMetrics(name, pattern string) {
	url := "http://" + d.node(name).Endpoints.Admin + "/metrics"
	client := http.Client{Timeout: waitTimeout}
	response, err := client.Get(url)
	if !d.ok(err) {
		return
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	d.ok(err)

	prompt(name, "curl -s", url, "| grep -E '"+pattern+"'")
	d.grep(pattern, string(page))
}

func (d *demo) form() {
	d.awaitRequests(joiners)
	for _, name := range firstThree {
		prompt(name, "pacectl node | grep ^mode")
		var out strings.Builder
		d.pacectl(name, &out, os.Stderr, "node")
		d.grep("^mode", out.String())
	}
}

func (d *demo) enroll() { d.approve(joiners...) }

// approve waits until the leader has the machines' join requests, and approves them.
func (d *demo) approve(machines ...string) {
	d.awaitRequests(machines)
	requests := d.show(d.leader, 0, "approve", "--list")
	for _, name := range machines {
		d.show(name, 0, "key")
		key := d.node(name).PublicKey
		d.require(strings.Contains(requests, key), "no join request has the key of %s", name)

		d.show(d.leader, 0, "approve", name, "--key="+key)
		d.awaitMode(name, formation.Learner)
	}
}

func (d *demo) killLeader() {
	d.show("alder", 0, "promote", "birch", "cedar")
	for _, name := range joiners {
		d.awaitMode(name, formation.Voter)
	}

	d.kill("alder")
	d.await("the next leader", func() bool {
		at := slices.IndexFunc(joiners, func(name string) bool { return d.node(name).View.Leads })
		if at >= 0 {
			d.leader = joiners[at]
		}
		return at >= 0
	})
	d.show(d.leader, 0, "machines")
}

// showHealthy waits until the fleet has no warning, and shows that.
func (d *demo) showHealthy() {
	d.await("the fleet to be healthy", func() bool { return d.pacectl(d.leader, nil, nil, "status", "--check") == 0 })
	d.show(d.leader, 0, "status", "--check")
}

func (d *demo) node(name string) api.NodeStatus { return query[api.NodeStatus](d, name, "node") }

func (d *demo) awaitRequests(machines []string) {
	for _, name := range machines {
		d.await("the join request of "+name, func() bool {
			requests := query[api.EnrollList](d, d.leader, "approve", "--list").Rows
			return slices.ContainsFunc(requests, func(r api.JoinRequest) bool { return r.Name == name })
		})
	}
}

// awaitMode waits until a machine is a learner or a voter, and knows a leader.
// Any leader will do, because a busy computer can cause another election.
func (d *demo) awaitMode(name string, mode formation.Mode) {
	d.await(name+" to be a "+mode.String(), func() bool {
		status := d.node(name)
		return status.Mode == mode && status.Leader != nil
	})
}

func (d *demo) awaitQueue(name string, state queue.State) {
	d.await(fmt.Sprint(name, " to be ", state), func() bool {
		return slices.ContainsFunc(query[api.QueueList](d, d.leader, "queue").Entries, func(e api.QueueEntry) bool {
			return e.Name == name && e.State == state
		})
	})
}
