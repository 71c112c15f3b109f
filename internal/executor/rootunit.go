package executor

// This file is the entry point of the root unit: the systemd service that runs bundles for the unprivileged node.

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/system/power"
	"pace-node/internal/system/process"
	"pace-node/internal/util/durations"
)

// RootUnitFlag is the only argument of pace-node in the root unit.
const RootUnitFlag = "--run-bundles"

// RootUnitMain is the root unit's program, and returns its exit status. It reads none of the node's settings,
// so it can undo a bundle that broke them.
func RootUnitMain(stderr io.Writer) int {
	if err := runRootUnit(slog.New(slog.NewTextHandler(stderr, nil))); err != nil {
		fmt.Fprintln(stderr, "pace-node:", err)
		return 1
	}
	return 0
}

func runRootUnit(log *slog.Logger) error {
	// systemd sets LISTEN_PID to the process that it passes a socket to. Otherwise there is no socket to serve.
	if os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		return fmt.Errorf("%s is only for %s; to enable it, run: sudo pacectl trust FILE.pub",
			RootUnitFlag, trust.SocketUnit)
	}

	const systemdSocketFD = 3 // systemd passes the listening socket as this file descriptor; see sd_listen_fds(3)
	socket := os.NewFile(systemdSocketFD, trust.SocketUnit)
	listener, err := net.FileListener(socket)
	socket.Close() // scripts must not inherit it
	if err != nil {
		return err
	}
	defer listener.Close()
	unix, ok := listener.(*net.UnixListener)
	if !ok {
		return fmt.Errorf("%s must listen on a Unix socket", trust.SocketUnit)
	}

	timeout := func(name string) time.Duration {
		d, err := durations.Parse(os.Getenv(name))
		if err != nil || d <= 0 {
			log.Warn("Invalid duration; using the default", "variable", name)
		}
		return max(d, 0) // 0 selects the default
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	options := Options{
		ApplyTimeout:   timeout("PACE_APPLY_TIMEOUT"),
		ConfirmTimeout: timeout("PACE_CONFIRM_TIMEOUT"),
		Power:          power.System{},
		Log:            log,
		unfit:          checkMounts(),
	}

	// All other processes of the cgroup count as the scripts' own, so only the real root unit may move or end them.
	// On Linux, CanReboot tests exactly that: it is false in a test, or after a start by hand.
	if (power.System{}).CanReboot() {
		options.runProcess = runAndReleaseDaemons
		defer process.EndDaemons()
	}
	return serve(ctx, unix, trust.RootHome, options, idleTimeout)
}

// runAndReleaseDaemons is process.Run in the root unit. The program's daemons outlive the unit.
func runAndReleaseDaemons(ctx context.Context, command process.Command) (process.Result, error) {
	command.EndAttached = true
	result, err := process.Run(ctx, command)
	if err != nil {
		return result, err
	}

	// During a shutdown, systemd starts no unit, and the daemons must end anyway.
	err = process.ReleaseDaemons(func() bool { return (power.System{}).Shutdown() == power.ShutdownNow })
	if err != nil && result.End == process.Exited && result.Exit == nil {
		return result, fmt.Errorf("its daemons will be killed, because %w; start them as services", err)
	}
	return result, nil
}
