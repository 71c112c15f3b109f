package main

import (
	"fmt"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/machine/host"
	"pace-node/internal/planner"
)

// The parts of the bundle, given their paths in the demo's folder.
const (
	listEntry   = "  - {from: page, to: %q, only: %s}\n"
	checkScript = `#!/bin/sh -e
cd %s
./greeter get "$(cat machines/$PACE_NAME/address)"
`
)

// The pages that the bundles carry. The typo shows only when the service answers a request.
const (
	goodPage   = "Welcome to {{.team}}, in the {{.room}}"
	brokenPage = "Welcome to {{.team}}, in the {{.rooom}}"
)

func (d *demo) push() {
	d.writeKey("ops")
	fmt.Println("The key ops is a throwaway. Give a real one a passphrase, and keep it off the fleet's machines.")
	for _, name := range names {
		d.show(name, 0, "trust", "ops.pub")
	}

	list := "files: # These machines share one disk, so each has its own path.\n"
	for _, name := range names {
		list += fmt.Sprintf(listEntry, d.path("machines/"+name+"/page"), name)
	}
	d.write("site/pace.yaml", list, 0o644)
	d.write("site/check", fmt.Sprintf(checkScript, host.ShellQuote(d.dir)), 0o755)
	prompt(d.leader, "cat site/pace.yaml site/check")
	fmt.Print(d.read("site/pace.yaml"), d.read("site/check"))

	d.pushPage(goodPage, 0)
	for _, m := range query[api.FleetStatus](d, d.leader, "status").Members {
		d.require(m.Configuration == planner.UpToDate, "%s is %q", m.Name, m.Configuration)
	}
}

func (d *demo) pushBroken() {
	const canary = "dogwood"
	d.pushPage(brokenPage, 1, "--canary="+canary, "--check-timeout=3s")
	d.show(d.leader, 0, "machines")

	status := query[api.FleetStatus](d, d.leader, "status")
	stopped := status.Rollout != nil && status.Rollout.Progress == planner.Stopped
	stoppedAtCanary := stopped && status.Rollout.Changes[0].Counts[planner.OutcomeStopped] == len(names)-1
	d.require(stoppedAtCanary, "the rollout did not stop at its canary")
	for _, m := range status.Members {
		failedItsCheck := m.Configuration == planner.Failed && strings.HasPrefix(m.ConfigurationError, "check ")
		d.require(failedItsCheck == (m.Name == canary), "%s is %q: %s", m.Name, m.Configuration, m.ConfigurationError)
	}
}

func (d *demo) pushFixed() {
	d.pushPage(goodPage, 0)
	d.showHealthy()
}

// pushPage pushes a page. Afterwards every machine must serve the good one.
func (d *demo) pushPage(page string, wantStatus int, flags ...string) {
	prompt(d.leader, "echo '"+page+"' > site/page")
	d.write("site/page", page+"\n", 0o644)
	d.show(d.leader, wantStatus, append([]string{"push", "site", "--key=ops", "--soak=1s"}, flags...)...)
	d.showPages(goodPage, names...)
}
