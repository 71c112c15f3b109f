package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pace-node/internal/api"
	"pace-node/internal/cli/dispatch"
	"pace-node/internal/config"
	"pace-node/internal/signed"
)

// maxCommandLine leaves room in one request for the ids of the largest fleet.
const maxCommandLine = 16 << 10

// runOptions are the flags of run.
type runOptions struct {
	keyFile string
	batch   int
	timeout time.Duration
}

func (a *app) runCmd() *cobra.Command {
	var options runOptions
	cmd := &cobra.Command{
		Use:   "run MACHINES -- COMMAND...",
		Short: "Sign a command and run it on machines",
		Long: "Sign a command, and run it once on each machine, as root and without a shell.\n" +
			"If the command reboots a machine, --batch waits until that machine is back, for up to --timeout.\n" +
			"The exit status is 0 only if it succeeded on every selected machine.",
		Example: "  pacectl run --all -- uname -r\n" +
			"  pacectl run role=web --batch=1 -- systemctl restart nginx\n" +
			"  pacectl run birch cedar -- sh -c 'dmesg | tail'",
		SuggestFor:  []string{"exec", "ssh"},
		Annotations: handlesVia,
	}
	takesMachines(cmd)

	flags := cmd.Flags()
	addKeyFlag(flags, &options.keyFile)
	flags.IntVar(&options.batch, "batch", 0, "run on `N` machines at a time, and stop after a failure (default: all)")
	addDurationFlag(flags, &options.timeout, "timeout", 10*time.Minute,
		"kill the command after `DURATION`, at most "+api.Span(signed.MaxCommandTimeout))

	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if _, isOwnFlag := errors.AsType[*pflag.InvalidValueError](err); isOwnFlag {
			return err
		}
		return usageError("Put -- before the command, as in: pacectl run --all -- uname -r", "%v", err)
	})
	cmd.Args = func(_ *cobra.Command, args []string) error {
		dash := cmd.ArgsLenAtDash()
		if dash < 0 || dash == len(args) || args[dash] == "" {
			return usageError("For example: pacectl run --all -- uname -r", "a command must follow --")
		}
		return cmp.Or(checkSelector(cmd, args[:dash]), options.validate(args[dash:]))
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		dash := cmd.ArgsLenAtDash()
		return a.runCommand(args[:dash], args[dash:], options)
	}
	return cmd
}

func (o runOptions) validate(argv []string) error {
	const hint = "Nothing was run. For help, run: pacectl run --help"
	switch line := strings.Join(argv, " "); {
	case o.batch < 0:
		return usageError(hint, "--batch cannot be negative")
	case o.timeout <= 0 || o.timeout > signed.MaxCommandTimeout:
		return usageError(hint, "--timeout must be above 0 and at most %s", api.Span(signed.MaxCommandTimeout))
	case len(line) > maxCommandLine || !utf8.ValidString(line):
		return usageError(hint, "the command must be UTF-8 text of at most %d bytes", maxCommandLine)
	}
	return nil
}

func (a *app) runCommand(words, argv []string, options runOptions) error {
	f, err := a.fleetToSignFor()
	if err != nil {
		return err
	}
	members, err := a.selectIn(f, words)
	if err != nil {
		return err
	}
	key, err := a.loadSigningKey(options.keyFile)
	if err != nil {
		return err
	}

	// A reboot of this machine would end pacectl, and with it all later batches.
	if options.batch > 0 && a.via == "" && !onlyNames(words) {
		isSelf := func(m member) bool { return m.Self }
		members = append(slices.DeleteFunc(slices.Clone(members), isSelf), filter(members, isSelf)...)
	}

	// Hide the messages of ssh. If the command reboots the --via host, every reconnect would print an error.
	terminal := *a
	a.Stderr = io.Discard
	defer func() { a.Stderr = terminal.Stderr }()

	results, err := dispatch.Job{
		Send: a.send, Key: key, Fleet: f.FleetID, Machines: members,
		Argv: argv, Timeout: options.timeout, Batch: options.batch, Progress: terminal.runProgress(len(members)),
		Rebooting: func(m api.RunMachine) {
			terminal.note("waiting for %s to reboot", f.name(member{ID: m.ID, Name: m.Name}))
		},
	}.Run(a.ctx)
	if api.Unsent(err) {
		failure := api.FailureOf(err)
		failure.Reason = "nothing was run: " + failure.Reason
		return &failure
	}
	if err != nil {
		return err
	}

	report := &api.RunReport{Command: argv, Machines: results}
	if err := a.print(report, func(t *text) { printRun(t, f.groupResults(results)) }); err != nil {
		return err
	}
	if slices.ContainsFunc(results, func(r api.RunMachine) bool { return r.Outcome != api.RunSucceeded }) {
		return exitStatus(config.ExitFailed)
	}
	return nil
}

// runProgress returns a function that prints, on a terminal, how many machines have finished the command.
func (a *app) runProgress(total int) func(finished int) {
	const gap = 5 * time.Second
	last := time.Now()
	shown := -1
	return func(finished int) {
		changed := finished != shown && finished < total
		if a.interactive() && changed && time.Since(last) >= gap {
			fmt.Fprintf(a.Stderr, "%d of %d finished\n", finished, total)
			last = time.Now()
			shown = finished
		}
	}
}

// runResult is what machines must have in common to be shown together.
type runResult struct {
	outcome   api.RunOutcome
	reason    string
	output    string
	truncated bool
}

// runGroup is the machines with one result.
type runGroup struct {
	runResult
	names []string
}

// groupResults returns the successes first, and the largest group first within each outcome.
func (f *fleet) groupResults(machines []api.RunMachine) []*runGroup {
	var groups []*runGroup
	byResult := map[runResult]*runGroup{}
	for _, m := range machines {
		result := runResult{outcome: m.Outcome, reason: m.Reason, output: m.Output, truncated: m.Truncated}
		if byResult[result] == nil {
			byResult[result] = &runGroup{runResult: result}
			groups = append(groups, byResult[result])
		}
		byResult[result].names = append(byResult[result].names, f.name(member{ID: m.ID, Name: m.Name}))
	}

	order := []api.RunOutcome{api.RunSucceeded, api.RunFailed, api.RunUnknown, api.RunSkipped}
	slices.SortStableFunc(groups, func(x, y *runGroup) int {
		return cmp.Or(slices.Index(order, x.outcome)-slices.Index(order, y.outcome), len(y.names)-len(x.names))
	})
	return groups
}

// lines returns the output as a terminal would show it, but leaves other control characters for text to escape.
func (r runResult) lines() []string {
	var lines []string
	if r.truncated {
		lines = append(lines, "[earlier output is left out]")
	}
	for line := range strings.Lines(r.output) {
		lines = append(lines, expandTabs(strings.TrimRight(line, "\r\n")))
	}
	return lines
}

func expandTabs(line string) string {
	const tabStop = 8
	var expanded []rune
	for _, r := range line {
		if r == '\t' {
			expanded = append(expanded, slices.Repeat([]rune{' '}, tabStop-len(expanded)%tabStop)...)
		} else {
			expanded = append(expanded, r)
		}
	}
	return string(expanded)
}

// label names the machines, or counts them if they are many.
func (g *runGroup) label() string {
	const mostNames = 4
	if len(g.names) > mostNames {
		return count(len(g.names), "machine")
	}
	return strings.Join(g.names, ", ")
}

// printRun shows successes as a table if each printed at most one line. Other output is indented below its machines,
// so that it cannot pose as another machine's result.
func printRun(t *text, groups []*runGroup) {
	succeeded := func(g *runGroup) bool { return g.outcome == api.RunSucceeded }
	successes := filter(groups, succeeded)

	if !slices.ContainsFunc(successes, func(g *runGroup) bool { return len(g.lines()) > 1 }) {
		t.table(each(successes, func(g *runGroup) []styled {
			if g.output == "" {
				return []styled{bold(g.label()), dim("succeeded without output")}
			}
			return []styled{bold(g.label()), plain(g.lines()[0])}
		}), 2)
		groups = groups[len(successes):]
	}

	for _, g := range groups {
		switch g.outcome {
		case api.RunSucceeded:
			t.line("%s:", bold(g.label()))
		case api.RunFailed:
			t.line("%s on %s: %s", red("failed"), list(g.names), g.reason)
		case api.RunUnknown:
			t.line("%s on %s: %s", yellow("may have run"), list(g.names), g.reason)
		case api.RunSkipped:
			t.line("%s on %s: %s", yellow("not run"), list(g.names), g.reason)
		}
		for _, line := range g.lines() {
			t.line("    %s", line)
		}
	}
}
