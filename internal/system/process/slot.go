package process

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The files in a Slot's folder.
const (
	nameFile   = "name"   // the boot and the program's name
	lockFile   = "lock"   // locked for as long as the supervisor lives
	pidFile    = "pid"    // of the supervisor; valid only while lockFile is locked
	outputFile = "output" // stdout and stderr
	statusFile = "status" // the exit status
	spentFile  = "spent"  // the milliseconds for which earlier processes have waited for the program
	pipeFile   = "pipe"   // on Unix, the named pipe to which the program prints
	copierFile = "copier" // on Unix, the pid of the copier: a cat that copies the program's output to outputFile
)

const (
	slotPoll      = 100 * time.Millisecond
	MaxSlotOutput = 256 << 20 // bytes; a program that prints more is killed before it fills the disk
	slotPiece     = 1 << 20   // bytes to copy between two checks of that limit
)

var errLocked = errors.New("another process holds the lock")

// ExitStatus is the exit status, other than 0, of a program that an earlier process started.
type ExitStatus int

func (e ExitStatus) Error() string { return "exit status " + strconv.Itoa(int(e)) }

// ExitCode matches the method of exec.ExitError.
func (e ExitStatus) ExitCode() int { return int(e) }

// Slot runs one program at a time, and lets it outlive this process. So a script can restart or upgrade the service.
//
// The system's shell supervises the program: it holds a lock, and writes the exit status to a file for the next
// process. pace-node cannot do that itself, because Windows does not replace a program that is running.
//
// "This process" is the running pace-node. An earlier process is pace-node before a restart, and the next process is
// pace-node after one. An orphan is a program that an earlier process has started.
type Slot struct {
	Dir  string // an absolute path; the Slot creates and deletes this folder
	Boot string // identifies this boot; earlier results don't count, because a shutdown makes programs fail
}

func (s Slot) path(file string) string { return filepath.Join(s.Dir, file) }

// Pending returns the name of a program that still runs, or whose result nobody has collected.
// If there is no such program, it returns "".
func (s Slot) Pending() string {
	data, _ := os.ReadFile(s.path(nameFile)) // It is missing if no program has started.
	boot, name, _ := strings.Cut(string(data), "\n")
	running := s.busy() // Ask this first, because the supervisor writes the status before it exits.
	_, finished := s.readNumber(statusFile)
	if boot == s.Boot && (running || finished) {
		return name
	}
	return ""
}

// Spent returns how long earlier processes have waited for the pending program, if it has this name.
// Subtract it from the time limit. Otherwise a program that keeps restarting the service would never reach that limit.
func (s Slot) Spent(name string) time.Duration {
	milliseconds, _ := s.readNumber(spentFile)
	if milliseconds == 0 || s.Pending() != name {
		return 0
	}
	return time.Duration(milliseconds) * time.Millisecond
}

// Run returns the result of the program with this name. If a program is pending, Run first waits for it.
// If the pending program has this name, Run returns its result and starts nothing. Otherwise Run starts command,
// with the usual umask.
//
// If ctx is canceled, the program keeps running. If the deadline of ctx passes, the program is ended.
// command must set MergeOutput, and have no Input. Its Log gets the output from the start, even of a pending program.
func (s Slot) Run(ctx context.Context, name string, command Command) (Result, error) {
	// Count the time that earlier processes have waited too, so that spentFile adds up over several restarts.
	began := time.Now().Add(-s.Spent(name))

	// Copy a pending program's output only if that is the program which the caller asks for.
	output := &follower{path: s.path(outputFile), to: io.Discard}
	if s.Pending() == name {
		output.to = command.log()
	}

	result, final := s.awaitOrphan(ctx, name, output)
	if !final {
		program, err := s.start(name, command)
		if err != nil {
			// Run without the Slot's files. They need disk space, but a script that repairs a full disk must run too.
			command.Argv = WithUsualUmask(command.Argv[0], command.Argv)
			return Run(ctx, command)
		}
		output = &follower{path: s.path(outputFile), to: command.log()}
		result = s.awaitChild(ctx, program, output, command.ReportLeftovers)
	}

	// The program keeps running, so leave its files for the next process.
	if result.End == Canceled {
		output.copy(slotPiece) // The next process copies the rest, unless the machine reboots.
		spent := strconv.FormatInt(time.Since(began).Milliseconds(), 10)
		_ = os.WriteFile(s.path(spentFile), []byte(spent), 0o600) // At worst, the time limit starts again.
		return result, nil
	}

	outputSize := output.copy(math.MaxInt64)
	if outputSize > MaxSlotOutput {
		result = Result{End: OutputTooLarge}
	}
	result.Stderr = s.readOutput(command.MaxStderr) // With MergeOutput, Stderr also holds the standard output.

	// Without a name, nothing is pending. The next start resets whatever cannot be deleted now.
	_ = os.Remove(s.path(nameFile))
	_ = os.RemoveAll(s.Dir)
	return result, nil
}

// awaitOrphan waits for a program that an earlier process started. final is true if Run must return result and start
// nothing: either the orphan has this name, or the wait has ended early. See watch for the reasons.
func (s Slot) awaitOrphan(ctx context.Context, name string, output *follower) (result Result, final bool) {
	for s.busy() {
		end, over := watch(ctx, nil, output)
		if !over {
			continue
		}

		// The wait was cut short. Unless this process is only stopping, end the program.
		// The pid is valid only while the supervisor holds the lock, so check the lock again.
		pid, _ := s.readNumber(pidFile)
		mustEnd := end != Canceled && pid > 1 // The pid is 0 if its file is missing, and 1 would be init.
		if mustEnd && s.busy() {
			endOrphan(pid)
		}
		return Result{End: end}, true
	}

	if status, _ := s.readNumber(statusFile); status != 0 {
		result.Exit = ExitStatus(status)
	}
	if s.Pending() != name {
		return result, false
	}
	drain(ctx, output.progress, nil) // Wait briefly for output that arrives after the exit.
	return result, true
}

// awaitChild waits for a program that this process has started.
// A leftover is a background process that still runs after the program has exited. With reportLeftovers, awaitChild
// gives leftovers a few seconds, kills them, and lists them in Result.Killed.
func (s Slot) awaitChild(ctx context.Context, program *child, output *follower, reportLeftovers bool) Result {
	for {
		switch end, over := watch(ctx, program.exited, output); {
		case !over:
			continue
		case end == Exited:
			exited := time.Now()
			drain(ctx, output.progress, nil)

			var killed []string
			if reportLeftovers {
				copier, _ := s.readNumber(copierFile) // The copier belongs to the Slot, so it is no leftover.
				killed = program.awaitLeftovers(ctx, exited, copier)
				s.discardRest()
			}
			return Result{Exit: program.finish(), Killed: killed}
		case end == Canceled:
			return Result{End: Canceled}
		default: // The program has timed out, or has printed too much.
			program.group.terminate()
			_ = program.finish() // Ignore the status, because the program's cleanup may have exited with 0.
			return Result{End: end}
		}
	}
}

// discardRest keeps the program's pipe readable for as long as a daemon has it open. The copier ends with the program.
func (s Slot) discardRest() {
	if !isLocked(s.path(outputFile)) {
		return
	}
	if pipe, err := os.OpenFile(s.path(pipeFile), os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
		defer pipe.Close()
		discardOutput(pipe)
	}
}

// watch waits for at most slotPoll, and then copies the program's new output. It reports whether the wait for the
// program is over. end says why, and has no meaning unless over is true.
// exited is nil for an orphan, whose exit shows only in its lock.
func watch(ctx context.Context, exited <-chan struct{}, output *follower) (end End, over bool) {
	select {
	case <-exited:
		return Exited, true
	case <-ctx.Done():
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return TimedOut, true
		}
		return Canceled, true
	case <-time.After(slotPoll):
		size := output.copy(slotPiece)
		return OutputTooLarge, size > MaxSlotOutput
	}
}

// follower copies a file while it grows.
type follower struct {
	path   string
	to     io.Writer
	copied int64
}

// copy copies up to most new bytes, and returns the file's size.
func (f *follower) copy(most int64) int64 {
	file, err := os.Open(f.path)
	if err != nil {
		return f.copied
	}
	defer file.Close()

	size, _ := file.Seek(0, io.SeekEnd)
	length := max(min(most, size-f.copied), 0)
	n, _ := io.CopyN(f.to, io.NewSectionReader(file, f.copied, length), length) // Copy would allocate 32 kB.
	f.copied += n
	return size
}

// progress copies new output. It returns the file's size, and whether more output is worth waiting for.
// The file is locked for as long as any process has it open for writing.
func (f *follower) progress() (size int64, open bool) {
	size = f.copy(slotPiece)
	return size, size <= MaxSlotOutput && isLocked(f.path)
}

// start starts a command under a supervisor, and records its name.
func (s Slot) start(name string, c Command) (*child, error) {
	if err := s.reset(name); err != nil {
		return nil, err
	}
	lock, err := takeLock(s.path(lockFile))
	if err != nil {
		return nil, err
	}
	defer lock.Close() // The supervisor inherits the open file, and so keeps the lock.

	// The output goes to a file, because a pipe would break when this process exits.
	// The file must be a new one, because an earlier program may still write to the old file.
	_ = os.Remove(s.path(outputFile))
	output, err := createOutput(s.path(outputFile))
	if err != nil {
		return nil, err
	}
	defer output.Close()

	cmd, err := s.supervisor(c.Argv)
	if err != nil {
		return nil, err
	}
	cmd.Dir = c.Dir
	cmd.Env = environment(c.Env)
	cmd.Stdout = output
	cmd.Stderr = output
	program, err := start(cmd, lock)
	if err != nil {
		return nil, err
	}

	// Without the pid, the next process can still wait for the program. It only cannot kill it.
	_ = os.WriteFile(s.path(pidFile), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600)
	return program, nil
}

// reset forgets the last program, and records the name of the next.
func (s Slot) reset(name string) error {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	for _, file := range []string{statusFile, pidFile, spentFile} {
		if err := os.RemoveAll(s.path(file)); err != nil {
			return err
		}
	}
	return os.WriteFile(s.path(nameFile), []byte(s.Boot+"\n"+name), 0o600)
}

// busy reports whether a supervisor is running.
func (s Slot) busy() bool { return isLocked(s.path(lockFile)) }

func isLocked(path string) bool {
	lock, err := takeLock(path)
	if err == nil {
		lock.Close()
	}
	return errors.Is(err, errLocked)
}

func (s Slot) readNumber(file string) (number int, ok bool) {
	data, _ := os.ReadFile(s.path(file))
	number, err := strconv.Atoi(strings.TrimSpace(string(data)))
	return number, err == nil
}

// readOutput returns the last bytes of the output.
func (s Slot) readOutput(size int) []byte {
	file, err := os.Open(s.path(outputFile))
	if err != nil {
		return nil
	}
	defer file.Close()

	_, _ = file.Seek(-int64(size), io.SeekEnd) // A shorter file stays at its start.
	data, _ := io.ReadAll(io.LimitReader(file, int64(size)))
	return data
}
