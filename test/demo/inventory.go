package main

import (
	"fmt"
	"strings"

	"pace-node/internal/queue"
)

// The values in the machines' rows.
var (
	teams = map[string]string{"alder": "Support", "birch": "Research", "cedar": "Design", "dogwood": "Sales"}
	rooms = map[string]string{"alder": "basement", "birch": "lab", "cedar": "library", "dogwood": "office"}
)

func (d *demo) provision() {
	d.deliver("name,team,room", firstThree...)
	for _, name := range firstThree {
		d.awaitQueue(name, queue.StateConfirmed)
	}
	d.show("alder", 0, "queue")
	d.show("birch", 0, "values")

	fmt.Printf("On each machine, a small web service fills those values into its page: %s\n", firstPage)
	d.linkGreeter()
	d.startServices(firstThree...)
	d.showPages(firstPage, firstThree...)
}

func (d *demo) editRow() {
	rooms["birch"] = "attic"
	d.deliver("name,team,room", firstThree...)
	d.showPages(firstPage, firstThree...)
}

func (d *demo) addMachine() {
	d.start("dogwood")
	d.approve("dogwood")

	fmt.Println("Any machine can take any name. So a person confirms a later row's machine, or the row has its id.")
	d.deliver("name,team,room,id", names...)
	d.startServices("dogwood")
	d.showPages(firstPage, "dogwood")
}

// deliver writes an inventory with these headings and machines, and gives it to the fleet.
// Only dogwood's row needs an id, because the others were in the first inventory.
func (d *demo) deliver(headings string, machines ...string) {
	file := headings + "\n"
	for _, name := range machines {
		cell := map[string]string{"name": name, "team": teams[name], "room": rooms[name], "tls-name": tlsName(name)}
		if name == "dogwood" {
			cell["id"] = d.node(name).NodeID
		}
		var row []string
		for heading := range strings.SplitSeq(headings, ",") {
			row = append(row, cell[heading])
		}
		file += strings.Join(row, ",") + "\n"
	}

	d.write("hosts.csv", file, 0o600)
	prompt(d.leader, "cat hosts.csv")
	fmt.Print(file)
	d.show(d.leader, 0, "inventory", "hosts.csv", "--yes")
}
