package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pace-node/internal/api"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/runclient"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// maxCommandLine keeps a command short enough for the fleet's log, in bytes.
const maxCommandLine = 16 << 10

// inputPatience is how long run waits for an empty pipe to be closed, as cron and many CI runners do at once.
const inputPatience = 500 * time.Millisecond

// runOptions are the flags of run.
type runOptions struct {
	keyFile string
	folder  string
	filter  pack.Filter
	batch   int
	timeout time.Duration
}

func runCmd(s *session.Session) *cobra.Command {
	var options runOptions
	cmd := &cobra.Command{
		Use:   "run MACHINES -- COMMAND...",
		Short: "Sign a command and run it on machines",
		Long: "Sign a command, and run it once on each machine, as root, without a shell and without input.\n" +
			"It gets the same variables and secrets as a bundle's apply.\n\n" +
			"Ctrl-C starts no further machines. A second Ctrl-C stops the commands that have started.\n" +
			"If the command reboots a machine, --batch waits until that machine is back, for up to --timeout.\n\n" +
			"The exit status is 0 only if it succeeded on every selected machine.\n" +
			"If you name one machine and redirect the output, you get the command's exact standard output.\n" +
			"The exit status is then 65 if that output has a masked secret, or was cut.\n\n" +
			"To read the output meanwhile or later, use \"pacectl history MACHINE\" and \"pacectl output --attempt\".",
		Example: "  pacectl run --all -- uname -r\n" +
			"  pacectl run role=web --batch=1 -- systemctl restart nginx\n" +
			"  pacectl run env=staging --folder=site -- ./preview\n" +
			"  pacectl run birch -- cat /var/log/syslog >birch.log\n" +
			"  pacectl run birch cedar -- sh -c 'dmesg | tail'",
		SuggestFor: []string{"exec", "ssh"},
	}
	takesMachines(cmd)
	cmd.Long += factsHelp

	flags := cmd.Flags()
	addKeyFlag(flags, &options.keyFile)
	flags.StringVar(&options.folder, "folder", "", "run the command in a copy of `DIR`; nothing is pushed")
	addFilterFlags(flags, &options.filter)
	addAllowSecretFlag(flags, &options.filter)
	flags.IntVar(&options.batch, "batch", 0, "run on `N` machines at a time, and stop after a failure (default: all)")
	addDurationFlag(flags, &options.timeout, "timeout", 10*time.Minute,
		"kill the command after `DURATION`, at most "+display.Span(signed.MaxCommandTimeout))

	// An unknown flag probably belongs to the command, like -r in "pacectl run --all uname -r". So suggest the --.
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if _, isOwnFlag := errors.AsType[*pflag.InvalidValueError](err); isOwnFlag {
			return err
		}
		unknown, isUnknown := errors.AsType[*pflag.NotExistError](err)
		if isUnknown && unknown.GetSpecifiedName() == "parallel" { // Other tools have that name for --batch.
			return ui.UsageError("To run on N machines at a time, use --batch=N.", "%v", err)
		}
		return ui.UsageError("Put -- before the command, as in: pacectl run --all -- uname -r", "%v", err)
	})
	cmd.Args = func(_ *cobra.Command, args []string) error {
		dash := cmd.ArgsLenAtDash()
		if dash < 0 || dash == len(args) || args[dash] == "" {
			return ui.UsageError("For example: pacectl run --all -- uname -r", "a command must follow --")
		}
		if err := checkSelector(cmd, args[:dash]); err != nil {
			return err
		}
		return options.validate(args[dash:])
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		dash := cmd.ArgsLenAtDash()
		return runCommand(s, args[:dash], args[dash:], options)
	}
	return cmd
}

const runHint = "Nothing was run. For help, run: pacectl run --help"

func (o runOptions) validate(argv []string) error {
	line := strings.Join(argv, " ")
	switch {
	case len(o.filter.Exclude)+len(o.filter.Include) > 0 && o.folder == "":
		return ui.UsageError(runHint, "--exclude and --include choose files, and need --folder")
	case o.batch < 0:
		return ui.UsageError(runHint, "--batch cannot be negative")
	case o.timeout <= 0 || o.timeout > signed.MaxCommandTimeout:
		return ui.UsageError(runHint, "--timeout must be above 0 and at most %s",
			display.Span(signed.MaxCommandTimeout))
	case len(line) > maxCommandLine || !utf8.ValidString(line):
		return ui.UsageError(runHint, "the command must be UTF-8 text of at most %d bytes", maxCommandLine)
	case opensPrompt(argv):
		return ui.UsageError("Give the shell a command, as in: pacectl run MACHINE -- sh -c 'dmesg | tail'",
			"run cannot open a prompt, because a command gets no terminal and no input")
	}
	return nil
}

// runCommand signs argv, and runs it on the machines that words select.
func runCommand(s *session.Session, words, argv []string, options runOptions) error {
	packed, err := packForRun(s, options.folder, &options.filter)
	if err != nil {
		return err
	}
	f, err := signing.FleetToSignFor(s)
	if err != nil {
		return err
	}
	members, err := s.MatchingFacts(f, words, nil, session.FailIfNone)
	if err != nil {
		return err
	}
	s.NoteUnmatched(words, members)
	key, err := signing.LoadKey(s.UI, options.keyFile)
	if err != nil {
		return err
	}

	// The command gets no input, because that would be unsigned. So refuse "pg_dump | pacectl run ...", even if no data
	// has come yet. The command would otherwise succeed with empty input, and might overwrite a file with nothing.
	if ui.HasInput(s.UI.Stdin, inputPatience) {
		return ui.UsageError("To send a file, add --folder=DIR. To run without input, "+ui.NoInput,
			"nothing was run, because standard input has data or is an open pipe, and the command gets no input")
	}

	if options.folder != "" {
		if _, err := confirmHeldSecrets(f, packed, options.filter, key, false); err != nil {
			return err
		}
	}
	noteHolds(s.UI, f, members)

	// Put this machine last, because its reboot would end pacectl, and with it all later batches.
	// If the operator has typed only names, keep their order.
	startsBatchesHere := options.batch > 0 && s.Via.Host == ""
	if startsBatchesHere && !session.OnlyNames(words) {
		isSelf := func(m member) bool { return m.Self }
		members = append(slices.DeleteFunc(slices.Clone(members), isSelf), slicesx.Filter(members, isSelf)...)
	}

	// Hide the messages of ssh. If the command reboots the --via host, every reconnect would print an error.
	s.Via.Stderr = io.Discard
	defer func() { s.Via.Stderr = s.UI.Stderr }()

	job := runclient.Job{
		Send: s.Send, Key: key, Fleet: f.FleetID, Machines: members,
		Argv: argv, Timeout: options.timeout, Batch: options.batch, Progress: runProgress(s.UI, len(members)),
		Rebooting: func(m api.RunMachine) {
			s.UI.Note("waiting for %s to reboot", f.Name(member{ID: m.ID, Name: m.Name}))
		},
		Folder: packed.Archive, Uploading: uploadProgress(s.UI.PrintingTo(s.UI.Stderr)),
	}
	// For "pacectl run birch -- cat log >file", copy the command's exact output, instead of printing a report.
	namesOneMachine := len(words) == 1 && session.OnlyNames(words)
	wantsRawOutput := !s.UI.Terminal.OnScreen && !s.UI.JSON
	if namesOneMachine && wantsRawOutput {
		job.Stdout = &runclient.Copy{To: s.UI.Stdout}
		restoreSIGPIPE := surviveBrokenPipe(s)
		defer restoreSIGPIPE()
	}
	restoreInterrupts := handleInterrupts(s, &job, s.UI.Note)
	defer restoreInterrupts()

	results, err := job.Run(s.Ctx)
	if api.Unsent(err) { // The request has certainly not reached the fleet.
		failure := api.FailureOf(err)
		failure.Reason = "nothing was run: " + failure.Reason
		return &failure
	}
	if err != nil {
		return err
	}

	defer noteMissingShell(s.UI, argv, results) // Deferred, so that the note comes after the report.
	if job.Stdout != nil {
		return runclient.ReportStreams(s.UI, f, results[0], job.Stdout)
	}
	return runclient.Report(s.UI, f, &api.RunReport{Command: argv, Machines: results})
}

// shells are the programs that somebody may start to get a prompt. promptFlags leave a shell waiting for input.
var (
	shells      = []string{"sh", "bash", "dash", "zsh", "ksh", "fish", "su", "cmd", "powershell", "pwsh"}
	promptFlags = []string{"-", "-i", "-l", "-s", "-il", "-li", "--login"}
)

// opensPrompt reports whether a command only starts a shell. Without input, that would succeed and do nothing.
func opensPrompt(argv []string) bool {
	program := strings.ToLower(path.Base(strings.ReplaceAll(argv[0], `\`, "/")))
	isShell := slices.Contains(shells, strings.TrimSuffix(program, ".exe"))
	hasWork := slices.ContainsFunc(argv[1:], func(word string) bool { return !slices.Contains(promptFlags, word) })
	return isShell && !hasWork
}

// noteMissingShell explains why a whole command line in quotes has failed, as in: run birch -- 'uname -r'.
// It cannot be refused beforehand, because the path of a program may contain spaces too.
func noteMissingShell(out *ui.Console, argv []string, results []api.RunMachine) {
	// A Unix shell has these exit statuses. If a folder in PATH is unreadable, it reports a missing program as denied.
	// On Windows, the program does not start, and has no status.
	const denied, notFound = 126, 127
	foundNoProgram := func(m api.RunMachine) bool {
		return m.Outcome == api.RunFailed && (m.ExitCode == nil || *m.ExitCode == denied || *m.ExitCode == notFound)
	}

	if strings.ContainsAny(argv[0], " |;&<>") && slices.ContainsFunc(results, foundNoProgram) {
		out.Note("unlike ssh, run uses no shell, so %s was taken as the name of one program. "+
			"Leave out the quotes, or write: -- sh -c %[1]s", display.Argument(argv[0]))
	}
}

// packForRun packs --folder, with the same files that a push would have. Without a folder, the archive is nil.
// It adds the folder's own options to filter.
func packForRun(s *session.Session, folder string, filter *pack.Filter) (_ *pack.Packed, err error) {
	if folder == "" {
		return &pack.Packed{}, nil
	}

	if *filter, err = withFilterOfFolder(s, folder, *filter); err != nil {
		return nil, err
	}
	packed, err := pack.ForRun(folder, *filter)
	if s.Ctx.Err() != nil {
		return nil, interrupted("Nothing was run.")
	}
	if obstacles, listed := errors.AsType[pack.Obstacles](err); listed {
		return nil, ui.UsageError("Nothing was run. "+excludeHint,
			"cannot pack %s: %s", folder, strings.Join(obstacles.Texts(), "; "))
	}
	if err != nil {
		return nil, ui.UsageError(runHint, "%v", err)
	}

	if len(packed.Ignored) > 0 {
		s.UI.Note("not sent: %s", ui.List(packed.Ignored))
	}
	for _, note := range packed.Notes {
		s.UI.Note("%s", note)
	}
	return packed, nil
}

// InterruptGrace is how long an interrupted command has to print its result, before a further signal can kill it.
// A program such as timeout sends two signals at once.
const InterruptGrace = time.Second

// handleInterrupts lets a job end in steps. After the first Ctrl-C, the job starts no further machine. After the
// second, it stops the running commands. A third Ctrl-C, or a SIGTERM, cancels s.Ctx.
// Normally the first signal already cancels s.Ctx, so handleInterrupts replaces s.Ctx until you call done.
func handleInterrupts(s *session.Session, job *runclient.Job, note func(format string, args ...any)) (done func()) {
	if s.Signals == nil { // A simulation has no signals.
		return func() {}
	}
	signals := make(chan os.Signal, 3)
	stopSignals := s.Signals(signals)
	if s.Ctx.Err() != nil { // An earlier signal has already ended the command, so the job will not start.
		return stopSignals
	}

	interrupted := make(chan struct{})
	stopped := make(chan struct{})
	job.Interrupted = interrupted
	job.Stopped = stopped
	ctx, cancel := context.WithCancel(context.WithoutCancel(s.Ctx))
	original := s.Ctx
	s.Ctx = ctx

	// awaitCtrlC waits for the next signal. It returns false for SIGTERM, and once the job has ended.
	awaitCtrlC := func() bool {
		select {
		case received := <-signals:
			return received == os.Interrupt
		case <-ctx.Done():
			return false
		}
	}
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer func() {
			cancel()
			time.AfterFunc(InterruptGrace, stopSignals)
		}()
		if !awaitCtrlC() {
			return
		}
		close(interrupted)
		note("no further machine starts. To stop the commands that have started, press Ctrl-C again")

		if !awaitCtrlC() {
			return
		}
		close(stopped)
		note("stopping the commands. To leave without their results, press Ctrl-C again")
		awaitCtrlC() // Wait for a third signal of any kind. The deferred call then ends ctx.
	})

	return func() {
		stopSignals()
		cancel()
		watcher.Wait()
		s.Ctx = original
	}
}

// runProgress returns a function that prints, on a terminal, how many machines have finished the command.
func runProgress(out *ui.Console, total int) func(finished int) {
	const gap = 5 * time.Second
	last := time.Now()
	shown := -1
	return func(finished int) {
		changed := finished != shown && finished < total
		if out.Interactive() && changed && time.Since(last) >= gap {
			fmt.Fprintf(out.Stderr, "%d of %d finished\n", finished, total)
			last = time.Now()
			shown = finished
		}
	}
}
