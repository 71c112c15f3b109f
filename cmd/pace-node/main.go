// Command pace-node is the service. Called as pacectl, it is the command line that manages a fleet.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"pace-node/internal/cli"
	"pace-node/internal/cli/local"
	"pace-node/internal/config"
	"pace-node/internal/host"
	"pace-node/internal/join/invite"
	"pace-node/internal/node"
	"pace-node/internal/rollout/bundle"
)

func main() {
	os.Exit(run(newHost(), os.Args, output(os.Stdout), output(os.Stderr)))
}

func run(h host.Host, argv []string, stdout, stderr io.Writer) int {
	env := cli.Env{Host: h, Stdin: os.Stdin, Stdout: stdout, Stderr: stderr, Failpoint: failpoints()}
	if strings.TrimSuffix(strings.ToLower(filepath.Base(argv[0])), ".exe") == "pacectl" {
		env.Terminal = local.ThisTerminal()
		return interruptible(func(ctx context.Context) int { return cli.Run(ctx, env, argv[1:]) })
	}
	if len(argv) == 2 && argv[1] == bundle.RootUnitFlag {
		return bundle.RootUnitMain(stderr)
	}
	cfg, call, err := config.Parse(argv[1:], os.LookupEnv, h.StoredSettings, os.ReadFile)
	if err != nil {
		code := cli.Fail(env, cfg.JSON, err)
		if call.Name == "" {
			h.ReportFailure(errors.New(invite.Redact(err.Error())), code)
		}
		return code
	}
	if call.Name != "" {
		return interruptible(func(ctx context.Context) int { return cli.RunFlag(ctx, env, cfg, call) })
	}
	return serve(h, cfg, env.Failpoint, stderr)
}

func interruptible(command func(context.Context) int) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return command(ctx)
}

// serve runs the node until the service manager or a signal ends it.
func serve(h host.Host, cfg config.Config, failpoint func(string), stderr io.Writer) int {
	m := local.New(h, cfg)
	m.Failpoint = failpoint
	state, err := m.State()
	if err != nil {
		fmt.Fprintf(stderr, "pace-node: %v\n", err)
		h.ReportFailure(err, config.ExitFailed)
		return config.ExitFailed
	}
	if err := m.AcceptJoinOption(context.Background(), stderr); err != nil {
		fmt.Fprintf(stderr, "pace-node: --join: %v\n", err)
		h.ReportFailure(err, config.ExitConfig)
		return config.ExitConfig
	}
	os.Unsetenv("PACE_JOIN") // Child processes must not inherit the secret.
	return node.Serve(h, node.Service{Settings: m.Config, State: state, FirstStart: m.FirstStart(),
		AdminSocket: m.AdminSocket(), Stderr: stderr, Failpoint: m.Failpoint})
}
