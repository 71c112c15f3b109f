package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/queue"
)

// helperScript looks up a machine in the file "rooms". It defers a machine that is not listed.
const helperScript = `#!/bin/sh
name=$(sed 's/.*"name":"\([a-z]*\)".*/\1/')
room=$(sed -n "s/^$name //p" rooms)
if [ -n "$room" ]; then
  echo '{"configuration": {"room": "'$room'"}}'
else
  echo '{"defer": true, "msg": "no room yet"}'
fi
`

var (
	firstThree = []string{"alder", "birch", "cedar"}
	joiners    = firstThree[1:]
	rooms      = map[string]string{"alder": "basement", "birch": "lab", "cedar": "library", "dogwood": "office"}
)

func (d *demo) discover() {
	d.write("helper.sh", helperScript, 0o755)
	d.listRooms("alder", "birch", "dogwood")

	d.start("alder", "--provision-helper=./helper.sh")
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
	d.await("the join requests", func() bool {
		return len(query[api.EnrollList](d, "alder", "approve", "--list").Rows) == len(joiners)
	})
	for _, name := range firstThree {
		prompt(name, "pacectl node | grep ^mode")
		var out strings.Builder
		d.pacectl(name, &out, screen{}, "node")
		d.grep("^mode", out.String())
	}
}

func (d *demo) enroll() {
	requests := d.show("alder", 0, "approve", "--list")
	for _, name := range joiners {
		d.show(name, 0, "key")
		key := d.node(name).PublicKey
		d.require(strings.Contains(requests, key), "no join request has the key of %s", name)

		d.show("alder", 0, "approve", name, "--key="+key)
		d.awaitJoin(name)
	}
}

func (d *demo) provision() {
	prompt("alder", "cat helper.sh rooms")
	fmt.Print(d.read("helper.sh"), d.read("rooms"))
	d.awaitQueue("alder", queue.StateConfirmed)
	d.awaitQueue("birch", queue.StateConfirmed)
	d.awaitQueue("cedar", queue.StateDeferred)
	d.show("alder", 0, "queue")

	prompt("alder", "echo cedar", rooms["cedar"], ">> rooms   # and wait for the next try")
	d.listRooms("alder", "birch", "dogwood", "cedar")
	d.awaitQueue("cedar", queue.StateConfirmed)
	d.show("alder", 0, "queue")

	for _, name := range firstThree {
		d.showRoom(name)
	}
}

// listRooms writes the file that the helper reads.
func (d *demo) listRooms(machines ...string) {
	var list strings.Builder
	for _, name := range machines {
		fmt.Fprintln(&list, name, rooms[name])
	}
	d.write("rooms", list.String(), 0o644)
}

// showRoom prints a machine's values, which must name its own room.
func (d *demo) showRoom(name string) {
	const file = "state/provisioned/current/configuration.json"
	text := d.read("machines/" + name + "/" + file)
	prompt(name, "cat", file)
	fmt.Print(text)

	var values struct{ Room string }
	d.ok(json.Unmarshal([]byte(text), &values))
	d.require(values.Room == rooms[name], "%s has the room %q", name, values.Room)
}

func (d *demo) node(name string) api.NodeStatus { return query[api.NodeStatus](d, name, "node") }

func (d *demo) awaitJoin(name string) {
	d.await(name+" to follow alder", func() bool {
		status := d.node(name)
		return status.Mode == "learner" && status.Leader != nil && status.Leader.Name == "alder"
	})
}

func (d *demo) awaitQueue(name string, state queue.State) {
	d.await(fmt.Sprint(name, " to be ", state), func() bool {
		return slices.ContainsFunc(query[api.QueueList](d, "alder", "queue").Entries, func(e api.QueueEntry) bool {
			return e.Name == name && e.State == state
		})
	})
}
