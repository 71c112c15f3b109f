package executor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
	"pace-node/internal/system/process"
	"pace-node/internal/util/async"
	"pace-node/internal/util/lazy"
)

// This file runs the signed commands of "pacectl run". They are independent of bundles, and may run beside one.
//
// The leader sends an order (a CommandOrder) again and again, until it has the result. The ledger lists the commands
// that have started, so a repeated order never starts a command twice. Each command also gets a numbered folder in the
// journal, which is the machine's history. That folder has the command's output and result.

const (
	ledgerFile = "commands.json" // in Home.Dir
	resultFile = "result.json"   // in the run's folder of the journal
)

const (
	// ledgerMemory is how long the ledger lists a command.
	ledgerMemory = 24 * time.Hour
	// maskMargin is how much more output is read than kept, so that a secret is masked even if the cut goes through it.
	maskMargin = 2 * signed.MaxSecret
)

// commandLedger lists the commands that have started. It is saved before each start, so nothing runs twice.
type commandLedger struct {
	Started []ledgerEntry `json:"started"` // oldest first
	// Forgotten is the latest Began of all dropped entries. A command that began at or before that time may have run
	// already, so it is refused, whatever the clock says.
	Forgotten int64 `json:"forgotten"`
	// Secrets has the highest version (serial) of each secret that a command got. Later commands refuse older values.
	Secrets secretSerials `json:"secrets,omitempty"`
}

type ledgerEntry struct {
	ID     string `json:"id"`
	Began  int64  `json:"began"`  // when the command was first signed, in Unix seconds
	Number int64  `json:"number"` // in the journal
}

func (l *commandLedger) index(id string) int {
	return slices.IndexFunc(l.Started, func(entry ledgerEntry) bool { return entry.ID == id })
}

// add records that a command starts, and drops the entries that are older than ledgerMemory.
func (l *commandLedger) add(c signed.Command, number int64, now time.Time) {
	l.Started = slices.DeleteFunc(l.Started, func(entry ledgerEntry) bool {
		isOld := entry.Began < now.Add(-ledgerMemory).Unix()
		if isOld {
			l.Forgotten = max(l.Forgotten, entry.Began)
		}
		return isOld
	})
	l.Started = append(l.Started, ledgerEntry{ID: c.ID, Began: c.Began, Number: number})
}

func (a *applier) readLedger() (l commandLedger, err error) {
	path := filepath.Join(a.home.Dir, ledgerFile)
	if err := durable.ReadJSON(path, &l); err != nil {
		return commandLedger{}, fmt.Errorf("cannot read %s: %w; to forget earlier runs, delete it", path, err)
	}
	return l, nil
}

// commands holds the commands that run, and those whose result could not be saved.
type commands struct {
	mu      sync.Mutex
	byID    map[string]*execution
	running int
}

// execution is one started command.
type execution struct {
	ended  chan struct{}
	result CommandResult // set before ended is closed

	stopDigest string // the hash of the token that may stop the command; from the signed command
	stop       func() // kills the command
}

// errStopped is the reason of a command that was killed with CommandOrder.Stop.
var errStopped = errors.New("stopped by pacectl")

func (c *commands) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running == 0
}

// runs reports whether the command with this id may still print.
func (c *commands) runs(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byID[id] != nil
}

// CommandJob is an order, as the unprivileged node passes it on. Identity is the node's claim of which fleet and which
// machine this is. checkIdentity verifies that claim.
type CommandJob struct {
	Order    CommandOrder `json:"order"`
	Identity Identity     `json:"identity"`

	// These are only set together with Order.Signed.
	Inputs     Job  `json:"inputs,omitzero"`
	HasArchive bool `json:"has_archive,omitempty"`
}

// command answers a CommandOrder. It starts the command if that is new, and reports how far the command is.
func (a *applier) command(ctx context.Context, job CommandJob, archive io.Reader) (CommandResult, error) {
	// Labels and secrets must be verified for the same fleet and machine as the command.
	job.Inputs.Fleet = job.Identity.Fleet
	job.Inputs.Machine = job.Identity.Machine

	order := job.Order
	if order.Signed != "" {
		a.removeUnusedStdout() // Before a new command, delete the saved output that nobody fetches any more.
	}
	started, result := a.findOrStart(job, archive)
	if started != nil {
		var err error
		result, err = a.awaitCommand(ctx, started, order)
		if err != nil {
			return CommandResult{}, err
		}
	}

	// With Split, the command's standard output is in a file, and each answer carries one piece of that file.
	// While pieces remain, the answer is CommandRunning, even if the command has ended.
	// The id becomes part of the file's path, so it must be valid.
	if order.Split && signed.ValidCommandID(order.ID) {
		if piece := a.readStdout(order.ID, order.StdoutFrom); len(piece.Data) > 0 {
			return CommandResult{State: CommandRunning, Piece: piece}, nil
		}
		if result.State != CommandRunning {
			_ = os.Remove(a.stdoutPath(order.ID)) // removeUnusedStdout tries again.
		}
	}
	if order.Brief {
		return result.Brief(), nil // without a long output
	}
	return result, nil
}

// awaitCommand stops a command if the order asks for that, and waits a moment for its end.
func (a *applier) awaitCommand(ctx context.Context, started *execution, order CommandOrder) (CommandResult, error) {
	if order.Stop != "" && signed.StopDigest(order.Stop) == started.stopDigest {
		started.stop()
	}
	// If a full piece of standard output is ready, answer at once. Waiting would slow down the output's transfer.
	if order.Split && a.hasFullPiece(order.ID, order.StdoutFrom) {
		return CommandResult{State: CommandRunning}, nil
	}

	select {
	case <-started.ended:
		return started.result, nil
	case <-time.After(min(order.Wait, MaxCommandWait)):
		return CommandResult{State: CommandRunning}, nil
	case <-ctx.Done():
		return CommandResult{}, ctx.Err()
	}
}

// findOrStart returns the execution of the order's command, and starts the command if it is new.
// If this process has no execution and starts none, it returns nil and the answer to the order.
func (a *applier) findOrStart(job CommandJob, archive io.Reader) (*execution, CommandResult) {
	a.commands.mu.Lock()
	defer a.commands.mu.Unlock()
	if started := a.commands.byID[job.Order.ID]; started != nil {
		return started, CommandResult{}
	}

	// An unreadable ledger is empty here. Its error matters only for an order that could start the command.
	record, err := a.readLedger()
	switch at := record.index(job.Order.ID); {
	case at >= 0:
		return nil, a.savedResult(record.Started[at].Number, job.Order.ID)
	case job.Order.Signed == "": // The order only asks for a result.
		return nil, CommandResult{State: CommandLost, Reason: "the machine has no record of the run"}
	case err != nil:
		// Refuse only this order, and not the command. Without the ledger, nobody knows whether the command ran.
		return nil, RefuseOrder(err.Error())
	}

	// The command is new, so verify that this machine may run it.
	cmd, signer, err := a.authorizeCommand(job, record)
	if err != nil {
		return nil, RefuseCommand(err.Error())
	}
	labelsAfter := a.acceptLabels
	if cmd.Diff {
		labelsAfter = a.previewLabels
	}
	labels, err := labelsAfter(job.Inputs.Request)
	if err != nil {
		return nil, RefuseCommand(err.Error())
	}
	if err := a.checkLimit(signer, labels.Assigned); err != nil {
		return nil, RefuseCommand(err.Error())
	}
	if cmd.Folder != nil && !job.HasArchive {
		return nil, CommandResult{State: CommandNeedsFolder}
	}

	w := &workspace{dir: filepath.Join(a.home.Dir, workspacePrefix+cmd.ID)}
	if err := a.fillWorkspace(w, cmd, job.Inputs, labels, archive, &record); err != nil {
		w.remove()
		return nil, RefuseCommand(err.Error())
	}
	started, err := a.startCommand(cmd, signer, w, record, job.Order)
	if err != nil {
		w.remove()
		return nil, RefuseCommand(err.Error())
	}
	a.Log.Info("Running a signed command", "event", "run", "command", fmt.Sprintf("%q", cmd.Argv), "signer", signer)
	return started, CommandResult{}
}

// authorizeCommand returns the job's command, if this machine may run it now.
func (a *applier) authorizeCommand(
	job CommandJob, record commandLedger,
) (cmd signed.Command, signer string, err error) {
	cmd, signer, err = signed.ReadCommand(job.Order.Signed)
	if err != nil {
		return cmd, signer, err
	}
	if cmd.ID != job.Order.ID {
		return cmd, signer, errors.New("the run was signed under another id")
	}
	if _, err := a.checkTrust(signer); err != nil {
		return cmd, signer, err
	}
	if err := cmd.Allows(job.Identity.Fleet, job.Identity.Machine, job.Order.MachineProof, time.Now()); err != nil {
		return cmd, signer, err
	}
	if cmd.Began <= record.Forgotten {
		return cmd, signer, fmt.Errorf("the run is older than the machine's record of runs; "+
			"if its clock was wrong, delete %s", filepath.Join(a.home.Dir, ledgerFile))
	}
	return cmd, signer, a.checkIdentity(job.Identity)
}

// startCommand records cmd, and then runs it in the background. The caller holds a.commands.mu.
func (a *applier) startCommand(
	cmd signed.Command, signer string, w *workspace, record commandLedger, order CommandOrder,
) (*execution, error) {
	s, _, _ := a.current() // A damaged state must not block a command.
	// Commands and attempts share the journal's numbers, so the new number must be above the latest attempt's.
	number := a.reserveEntry(s.Status.Attempt)
	record.add(cmd, number, time.Now())
	if err := a.home.writeJSON(ledgerFile, record); err != nil {
		a.removeEntry(number)
		return nil, fmt.Errorf("cannot record the run: %w", err)
	}
	a.openEntry(a.describeCommand(number, cmd, signer), s.Status.Attempt)

	// close cancels a.ctx under a.mu, and then waits for a.running. So with the lock, close cannot miss this command.
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ctx.Err() != nil {
		return nil, errors.New("the machine or its node is stopping")
	}

	ctx, cancel := context.WithCancelCause(a.ctx)
	started := &execution{ended: make(chan struct{}), stopDigest: cmd.StopDigest, stop: func() { cancel(errStopped) }}
	a.commands.byID[cmd.ID] = started
	a.commands.running++
	a.running.Go(func() {
		defer close(started.ended)
		defer cancel(nil)
		allowSleep := a.Power.StayAwake()
		defer allowSleep()

		output := a.recordCommand(number, order)
		switch {
		case cmd.Diff:
			started.result = a.executeDiff(ctx, cmd, w)
		case order.Batched:
			started.result = a.executeBatched(ctx, cmd, w, output)
		default:
			started.result = a.executeCommand(ctx, cmd, w, output)
		}
		started.result.Stdout = output.close(started.result.Reason)
		w.remove()
		err := a.saveResult(number, cmd.ID, started.result)

		a.commands.mu.Lock()
		defer a.commands.mu.Unlock()
		a.commands.running--
		if err == nil { // If the result could not be saved, keep it in memory for the leader's next order.
			delete(a.commands.byID, cmd.ID)
		}
	})
	return started, nil
}

const interrupted = "the machine or its node stopped during the command"

// executeBatched runs a command of "pacectl run --batch". It calls executeCommand, and also reports whether the command
// has started or scheduled a shutdown.
func (a *applier) executeBatched(
	ctx context.Context, cmd signed.Command, w *workspace, output *commandRecorder,
) CommandResult {
	earlier := a.Power.Shutdown()
	result := a.executeCommand(ctx, cmd, w, output)

	// Report a shutdown only if the system has a boot id. savedResult needs that id to see that the shutdown is over.
	if result.State == CommandSucceeded && a.Power.BootID() != "" {
		shutdown := a.Power.Shutdown()
		hasNewShutdown := shutdown != "" && shutdown != earlier
		result.ShuttingDown = hasNewShutdown || ordersReboot(cmd.Argv)
	}
	return result
}

// rebootCommand matches the usual ways to reboot Windows and macOS, which do not report a pending shutdown.
var rebootCommand = lazy.Regexp(`(?i)^(\S*[/\\])?(reboot$|shutdown(\.exe)?( .*)? [-/]r( |$)|` +
	`(powershell|pwsh)(\.exe)?( -\w+)* Restart-Computer( -Force)?$)`)

func ordersReboot(argv []string) bool { return rebootCommand().MatchString(strings.Join(argv, " ")) }

// awaitCommandsAtShutdown gives a command that ends with "systemctl reboot" the time to exit, so that it has a result.
func (a *applier) awaitCommandsAtShutdown() {
	const poll = 50 * time.Millisecond
	if a.commands.idle() || a.Power.Shutdown() == "" {
		return
	}

	ctx, cancel := context.WithTimeout(a.ctx, shutdownGrace)
	defer cancel()
	for !a.commands.idle() && ctx.Err() == nil {
		async.Sleep(ctx, poll)
	}
}

// executeCommand runs an authorized command to its end, and returns its result.
func (a *applier) executeCommand(
	ctx context.Context, cmd signed.Command, w *workspace, recorded *commandRecorder,
) CommandResult {
	command := process.Command{
		Argv: cmd.Argv, Env: w.env, Timeout: cmd.Timeout,
		MaxStderr:       MaxCommandOutput + maskMargin,
		ReportLeftovers: true, ReportDaemons: a.ownCgroup,
	}
	recorded.attach(&command)
	if runtime.GOOS == "windows" {
		command.Argv = append([]string{process.Find(cmd.Argv[0])}, cmd.Argv[1:]...)
	} else {
		// The shell only sets what the service may lack: the usual umask, and a search of the complete PATH.
		command.Argv = append([]string{"/bin/sh", "-c", `umask 022 && exec "$@"`, "run"}, cmd.Argv...)
		command.Dir = "/"
	}
	if cmd.Folder != nil {
		var err error
		command.Dir, err = w.unpackFolder(noLargeFiles)
		if err != nil {
			return RefuseCommand("cannot unpack the folder: " + err.Error())
		}
	}
	ended, err := a.RunProcess(ctx, command)

	recorded.unfinished = ended.OutputOpen
	recorded.notices = leftoverNotice(ended) + w.notices + w.rebootNotice()

	// Keep the end of the output, and mask the secrets in it. Masking can make the text longer, so it is cut again.
	// ended.Stderr also has the standard output, unless the order has asked to split the two.
	output := append(ended.Stderr, recorded.notices...)
	cut := max(0, len(output)-MaxCommandOutput)
	output = process.MaskFrom(output, cut, recorded.secrets)
	result := CommandResult{
		State:     CommandFailed,
		Output:    output[max(0, len(output)-MaxCommandOutput):],
		Truncated: cut > 0 || len(output) > MaxCommandOutput,
	}

	switch exit, exited := errors.AsType[exitError](ended.Exit); {
	case err != nil:
		result.Reason = errorLine(err.Error())
	case ended.End == process.TimedOut:
		result.Reason = fmt.Sprint("timed out after ", cmd.Timeout)
	case ended.End != process.Exited && errors.Is(context.Cause(ctx), errStopped):
		result.Reason = errStopped.Error()
	case ended.End != process.Exited:
		result.State = CommandLost
		result.Reason = interrupted
	case ended.Exit == nil && len(ended.Killed) > 0:
		result.Reason = errLeftRunning(ended.Killed).Error()
	case ended.Exit == nil:
		result.ExitCode = new(0)
		// Report success only after the command's changes have reached the disk.
		if err := a.flush(); err != nil {
			result.Reason = errorLine("it ran, but " + err.Error())
		} else {
			result.State = CommandSucceeded
		}
	case exited && exit.ExitCode() != killedBySignal:
		result.Reason = fmt.Sprint("exit status ", exit.ExitCode())
		result.ExitCode = new(exit.ExitCode())
	default:
		result.Reason = ended.Exit.Error()
	}
	return result
}

// storedResult is a CommandResult on disk.
type storedResult struct {
	CommandResult
	ID   string `json:"id"`   // numbers start again if somebody deletes the journal
	Boot string `json:"boot"` // in which the command ran
}

// saveResult does not wait for the disk. After a power cut, a missing or partial file reads as CommandLost.
func (a *applier) saveResult(number int64, id string, result CommandResult) error {
	data, err := json.Marshal(storedResult{CommandResult: result, ID: id, Boot: a.Power.BootID()})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(a.entryPath(number, ""), 0o700); err != nil {
		return err
	}
	return os.WriteFile(a.entryPath(number, resultFile), data, 0o600)
}

// savedResult returns the result of a command that does not run now.
func (a *applier) savedResult(number int64, id string) CommandResult {
	var saved storedResult
	data, err := os.ReadFile(a.entryPath(number, resultFile))
	if err != nil {
		return CommandResult{State: CommandLost, Reason: interrupted}
	}
	if err := json.Unmarshal(data, &saved); err != nil || saved.ID != id {
		return CommandResult{State: CommandLost, Reason: interrupted}
	}

	// The shutdown is over once the machine has booted again.
	saved.ShuttingDown = saved.ShuttingDown && saved.Boot == a.Power.BootID()
	return saved.CommandResult
}
