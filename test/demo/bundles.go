package main

import (
	"fmt"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/host"
	"pace-node/internal/provision/queue"
	"pace-node/internal/rollout/plan"
)

// applyScript is the bundle's script, given the folder of the machines. It installs a greeting, then tests it.
const applyScript = `#!/bin/sh -e
machine=%s/$PACE_NAME
sed "s/NAME/$PACE_NAME/" motd > "$machine/motd"
cat "$machine/motd" >> "$machine/history"
grep -q "$PACE_NAME" "$machine/motd" || { echo "motd has no name" >&2; exit 1; }
`

const (
	goodGreeting   = "Welcome to NAME\n"
	brokenGreeting = "Welcome to NAEM\n"
)

func (d *demo) trust() {
	d.writeKey("ops")
	fmt.Println("The key ops is a throwaway. Give a real one a passphrase, and keep it off the fleet's machines.")
	for _, name := range firstThree {
		d.show(name, 0, "trust", "ops.pub")
	}

	invite := invitePattern.FindString(d.show("alder", 0, "invite", "--uses=1", "--key=ops.pub"))
	d.start("dogwood", "--join="+invite)
	d.awaitJoin("dogwood")
	d.awaitQueue("dogwood", queue.StateConfirmed)
}

func (d *demo) push() {
	d.write("site/apply", fmt.Sprintf(applyScript, host.ShellQuote(d.path("machines"))), 0o755)
	prompt("alder", "cat site/apply")
	fmt.Print(d.read("site/apply"))
	d.pushGreeting(goodGreeting, 0)
	for _, m := range query[api.FleetStatus](d, "alder", "status").Members {
		d.require(m.Configuration == plan.UpToDate, "%s is %q", m.Name, m.Configuration)
	}
}

func (d *demo) pushBroken() {
	const canary = "birch"
	d.pushGreeting(brokenGreeting, 1, "--canary="+canary)
	d.show("alder", 0, "machines")
	status := query[api.FleetStatus](d, "alder", "status")
	d.require(status.Rollout != nil && status.Rollout.Paused, "the rollout is not paused")
	for _, m := range status.Members {
		state, history := plan.Outdated, greeting(m.Name)
		if m.Name == canary {
			state, history = plan.Failed, history+brokenGreeting+history
		}
		d.require(m.Configuration == state, "%s is %q, want %q", m.Name, m.Configuration, state)
		got := d.read("machines/" + m.Name + "/history")
		d.require(got == history, "%s applied %q, want %q", m.Name, got, history)
	}
}

// pushGreeting pushes a greeting. Afterwards every machine must have the good one.
func (d *demo) pushGreeting(text string, wantStatus int, flags ...string) {
	prompt("alder", "echo '"+strings.TrimSpace(text)+"' > site/motd")
	d.write("site/motd", text, 0o644)
	d.show("alder", wantStatus, append([]string{"push", "site", "--key=ops", "--soak=0"}, flags...)...)
	prompt("", "cat machines/*/motd")
	for _, name := range names {
		got := d.read("machines/" + name + "/motd")
		fmt.Print(got)
		d.require(got == greeting(name), "%s has the greeting %q", name, got)
	}
}

func greeting(name string) string { return strings.Replace(goodGreeting, "NAME", name, 1) }
