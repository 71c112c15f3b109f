package rollouts

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing/synctest"

	"pace-node/internal/api"
	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// command is the real pacectl, running in the background. Its node answers one request per tick.
type command struct {
	via     *host
	attempt chan api.Caller
	onExit  func() // may be nil
	limited bool   // it uses the socket for limited logins

	intercept func(node api.Caller) api.Caller // changes how the node answers; may be nil

	// These are valid once exited is closed.
	exited         chan struct{}
	status         int
	stdout, stderr strings.Builder
}

// startCommand starts pacectl, which talks to the node of via.
func (s *site) startCommand(via *host, env cli.Env, args ...string) *command {
	c := &command{via: via, attempt: make(chan api.Caller), exited: make(chan struct{})}
	env.Host = sim.Workstation{}
	env.Node = c.send
	env.Stdout = &c.stdout
	env.Stderr = &c.stderr
	endOfFlags := slices.Index(slices.Concat(args, []string{"--"}), "--")
	args = slices.Concat(args[:endOfFlags], []string{"--state-dir=" + s.TempDir()}, args[endOfFlags:])

	s.commands = append(s.commands, c)
	go func() {
		defer close(c.exited)
		c.status = runProgram(s.Context(), env, args)
	}()
	return c
}

// runProgram runs pace-node if args have one of its one-shot flags, such as --cluster-forget, and otherwise pacectl.
func runProgram(ctx context.Context, env cli.Env, args []string) int {
	if settings, flag, err := config.Parse(args, nil, nil, nil); err == nil && flag.Name != "" {
		return cli.RunFlag(ctx, env, settings, flag)
	}
	return cli.Run(ctx, env, args)
}

// pacectl starts a command on the leader.
func (s *site) pacectl(args ...string) *command {
	return s.startCommand(s.leader(), cli.Env{}, args...)
}

// pushArguments returns the command line that pushes a change. Its name is the push's message.
func (s *site) pushArguments(c change) []string {
	folder := bundletest.Folder(s.T, s.files(c))
	return []string{"push", folder, "--key=" + s.key.File, "--soak=" + s.policy.Soak.String(), "--message=" + c.name}
}

func (s *site) startPush(c change, flags ...string) *command {
	return s.pacectl(append(s.pushArguments(c), flags...)...)
}

func (c *command) send(ctx context.Context, request api.Request) ([]byte, error) {
	select {
	case node := <-c.attempt:
		return node(ctx, request)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func switchedOff(context.Context, api.Request) ([]byte, error) {
	return nil, &api.NoAnswerError{Where: "the voter", Err: io.EOF}
}

// serveCommands lets each command send a request. Only the test's own goroutine may look at a host's node.
func (s *site) serveCommands() {
	for _, c := range slices.Clone(s.commands) {
		node := switchedOff
		if c.via.Running() && c.limited {
			node = c.via.limitedLogin
		} else if c.via.Running() {
			node = c.via.API().AsAdmin
		}
		if c.intercept != nil {
			node = c.intercept(node)
		}
		select {
		case c.attempt <- node:
			synctest.Wait()
		default:
		}

		if c.hasExited() {
			s.commands = slices.DeleteFunc(s.commands, func(other *command) bool { return other == c })
			if c.onExit != nil {
				c.onExit()
			}
		}
	}
}

func (c *command) hasExited() bool {
	select {
	case <-c.exited:
		return true
	default:
		return false
	}
}

// wantExit waits for a command's exit status, and returns all that it printed.
func (s *site) wantExit(c *command, status int) (output string) {
	s.Helper()
	s.until(patience, c.hasExited)

	output = c.stdout.String() + c.stderr.String()
	if c.status != status {
		s.Fatalf("the exit status is %d, want %d:\n%s", c.status, status, output)
	}
	return output
}
