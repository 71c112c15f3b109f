// Command demo runs four real nodes over loopback. It shows discovery, formation, enrollment and an inventory,
// also across a change of leader, and then certificates and bundles. It checks every step, and needs no root.
// With -check it then exits; otherwise the fleet runs until Ctrl-C.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"pace-node/internal/machine/host"
)

var names = []string{"alder", "birch", "cedar", "dogwood"}

func main() {
	binary := flag.String("binary", "build/pace-node", "the pace-node to run; pacectl must be in the same folder")
	check := flag.Bool("check", false, "exit after the last step")
	flag.Parse()

	// Without SIGPIPE here, "make demo | head" would leave the nodes running.
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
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
		{"Discovery: three machines start, hear each other's beacons, and prove their keys", d.discover},
		{"Formation: each began as a fleet of one, and the newer ones ask to join the oldest", d.form},
		{"Enrollment: you compare each key, and approve it", d.enroll},
		{"The queue: each machine's service gets its own values, from its row of an inventory", d.provision},
		{"An edit of the inventory reaches only its machine", d.editRow},
		{"Voters: with three, the fleet survives the death of its leader", d.killLeader},
		{"The next leader approves a new machine, and gives it its row", d.addMachine},
		{"Certificates: alder returns with a helper, which signs the name in each row", d.signCertificates},
		{"Bundles: a signed push gives all four services a new page", d.push},
		{"Bundles: a typo breaks the service on the canary, which gets its last good file back", d.pushBroken},
		{"Bundles: you fix the typo and push again, and the fleet is healthy", d.pushFixed},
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
		<-d.ctx.Done()
		return context.Cause(d.ctx)
	}
	return nil
}

func (d *demo) printHints() {
	fmt.Printf(`
The fleet runs until Ctrl-C. In another terminal, try:

  cd %s
  export PATH=%s:"$PATH" PACE_STATE_DIR="$PWD/machines/alder/state"
  pacectl status
  pacectl queue
  sed -i s/attic/lab/ hosts.csv && pacectl inventory hosts.csv
  pacectl show birch
  echo 'Hello from the {{.room}}' > site/page && pacectl push site --key=ops --soak=1s
  ./greeter get "$(cat machines/birch/address)"
  pacectl log
  pacectl dashboard
`, host.ShellQuote(d.dir), host.ShellQuote(filepath.Dir(d.binary)))
}
