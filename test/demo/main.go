// Command demo runs four real nodes over loopback. They form a fleet, apply a signed bundle, and survive a broken one.
// It checks every step. With -check it then exits; otherwise the fleet runs until Ctrl-C. It needs no root.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/host"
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

var names = []string{"alder", "birch", "cedar", "dogwood"}

func main() {
	binary := flag.String("binary", "build/pace-node", "the pace-node to run; pacectl must be in the same folder")
	check := flag.Bool("check", false, "exit after the last step")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := run(ctx, *binary, *check); err != nil && (*check || ctx.Err() == nil) {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, binary string, check bool) error {
	began := time.Now()
	d, err := newDemo(ctx, binary)
	if err != nil {
		return err
	}
	defer d.stop()
	fmt.Println("Four real nodes on this machine, over loopback only. Files and logs:", d.dir)
	steps := []struct {
		title string
		run   func()
	}{
		{"alder starts a fleet and trusts the operator's SSH key", d.found},
		{"birch and cedar join with an invite, which also carries that key", d.invite},
		{"dogwood has no invite: it finds the fleet, and you compare its key", d.approve},
		{"One signed push configures all four", d.push},
		{"A push with a typo fails on its canary, which goes back", d.pushBroken},
	}
	for i, step := range steps {
		fmt.Printf("\n== %d. %s\n", i+1, step.title)
		if step.run(); d.err != nil {
			if ctx.Err() == nil {
				d.printLogs()
			}
			return fmt.Errorf("step %d: %w", i+1, d.err)
		}
	}
	fmt.Printf("\nAll %d steps passed in %.1f seconds.\n", len(steps), time.Since(began).Seconds())
	if !check {
		d.printHints()
		<-ctx.Done()
	}
	return nil
}

func (d *demo) found() {
	d.writeKey("ops")
	d.start("alder")
	d.show("alder", 0, "trust", "ops.pub")
}

func (d *demo) invite() {
	invite := invitePattern.FindString(d.show("alder", 0, "invite", "--uses=2", "--key=ops.pub"))
	d.start("birch", "--join="+invite)
	d.start("cedar")
	d.show("cedar", 0, "join", invite)
	d.awaitJoin("birch")
	d.awaitJoin("cedar")
	list := query[api.InviteList](d, "alder", "invite", "list").Invites
	d.require(len(list) == 1 && list[0].Used == 2, "want one invite that was used twice, got %+v", list)
}

func (d *demo) approve() {
	d.start("dogwood")
	key := query[api.NodeStatus](d, "dogwood", "node").PublicKey
	d.await("dogwood's join request", func() bool {
		for _, row := range query[api.EnrollList](d, "alder", "approve", "--list").Rows {
			if row.Key == key && row.Decision == api.DecisionWaiting {
				return true
			}
		}
		return false
	})
	d.show("dogwood", 0, "key")
	d.show("alder", 0, "approve", "dogwood", "--key="+key)
	d.awaitJoin("dogwood")
	d.show("dogwood", 0, "trust", "ops.pub")
}

func (d *demo) awaitJoin(name string) {
	d.await(name+" to follow alder", func() bool {
		status := query[api.NodeStatus](d, name, "node")
		return status.Mode == "learner" && status.Leader != nil && status.Leader.Name == "alder"
	})
}

func (d *demo) push() {
	d.write("site/apply", fmt.Sprintf(applyScript, host.ShellQuote(d.path("machines"))), 0o755)
	prompt("alder", "cat site/apply")
	fmt.Print(d.read("site/apply"))
	d.pushGreeting(goodGreeting, 0)
	for _, m := range query[api.FleetStatus](d, "alder", "status").Members {
		d.require(m.Configuration == "up to date", "%s is %q", m.Name, m.Configuration)
	}
}

func (d *demo) pushBroken() {
	const canary = "birch"
	d.pushGreeting(brokenGreeting, 1, "--canary="+canary)
	d.show("alder", 0, "machines")
	status := query[api.FleetStatus](d, "alder", "status")
	d.require(status.Rollout != nil && status.Rollout.Paused, "the rollout is not paused")
	for _, m := range status.Members {
		state, history := "outdated", greeting(m.Name)
		if m.Name == canary {
			state, history = "failed", history+brokenGreeting+history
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
	d.show("alder", wantStatus, append([]string{"push", "site", "--key=ops"}, flags...)...)
	prompt("", "cat machines/*/motd")
	for _, name := range names {
		got := d.read("machines/" + name + "/motd")
		fmt.Print(got)
		d.require(got == greeting(name), "%s has the greeting %q", name, got)
	}
}

func greeting(name string) string { return strings.Replace(goodGreeting, "NAME", name, 1) }

func (d *demo) printHints() {
	fmt.Printf(`
The fleet runs until Ctrl-C. In another terminal, try:

  cd %s
  export PATH=%s:"$PATH" PACE_STATE_DIR="$PWD/machines/alder/state"
  pacectl status
  pacectl show birch
  echo 'Hello from NAME' > site/motd && pacectl push site --key=ops
  cat machines/*/motd
  pacectl log
  pacectl dashboard
`, host.ShellQuote(d.dir), host.ShellQuote(filepath.Dir(d.binary)))
}
