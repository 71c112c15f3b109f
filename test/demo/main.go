// Command demo runs four real nodes over loopback. It shows discovery, formation, enrollment, the queue and bundles.
// It checks every step. With -check it then exits; otherwise the fleet runs until Ctrl-C. It needs no root.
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
		{"The queue: the leader runs your helper, and gives each machine its own values", d.provision},
		{"Bundles: the machines trust your SSH key, and dogwood gets it with an invite", d.trust},
		{"Bundles: one signed push configures a web service on all four, and check tests it", d.push},
		{"Bundles: a typo breaks the service on the canary, which gets its last good file back", d.pushBroken},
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
  pacectl show birch
  echo 'Hello from {{.Name}}' > site/page && pacectl push site --key=ops --soak=3s
  ./greeter get "$(cat machines/birch/address)"
  pacectl log
  pacectl dashboard
`, host.ShellQuote(d.dir), host.ShellQuote(filepath.Dir(d.binary)))
}
