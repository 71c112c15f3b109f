package main

import (
	"fmt"
	"net"
	"os"
	"strings"
)

// This file runs the greeter, a small web service, on each machine. Its page shows the values of its row.

const (
	valuesFile = "state/provisioned/current/configuration.json" // in a machine's folder; the node writes it
	firstPage  = "{{.team}} is in the {{.room}}"
)

// linkGreeter puts the greeter into the demo's folder, where the bundle's check and the user find it.
func (d *demo) linkGreeter() {
	d.ok(os.Symlink(d.tool("greeter"), d.path("greeter")))
}

// startServices starts the machines' services with firstPage, and waits until they listen.
func (d *demo) startServices(machines ...string) {
	for _, name := range machines {
		folder := "machines/" + name + "/"
		address := fmt.Sprint("127.0.0.1:", d.freePort())
		d.write(folder+"address", address, 0o644)
		d.write(folder+"page", firstPage+"\n", 0o644)

		prompt(name, "./greeter serve", address, "page", valuesFile, "&")
		serve := d.command(d.ctx, name, d.path("greeter"), "serve", address, folder+"page", folder+valuesFile)
		d.background("the service on "+name, serve)
		d.await("the service on "+name, func() bool {
			connection, err := net.Dial("tcp", address)
			return err == nil && connection.Close() == nil
		})
	}
}

// showPages asks the machines' services. Each must answer with this page, filled with its machine's own values.
func (d *demo) showPages(page string, machines ...string) {
	for _, name := range machines {
		address := d.read("machines/" + name + "/address")
		prompt("", "./greeter get", address)
		answer, err := d.command(d.ctx, name, d.path("greeter"), "get", address).CombinedOutput()
		fmt.Print(string(answer))

		want := strings.NewReplacer("{{.team}}", teams[name], "{{.room}}", rooms[name]).Replace(page) + "\n"
		d.require(err == nil && string(answer) == want, "the service on %s is broken", name)
	}
}
