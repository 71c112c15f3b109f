package executor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/bundle/list"
	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/run"
	"pace-node/internal/executor/secrets"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
	"pace-node/internal/system/power"
	"pace-node/internal/system/process"
	"pace-node/internal/util/durations"
)

// Under systemd, the node is a service without privileges, and a second unit, the root unit, runs scripts for it.
// The two share only a socket. Each connection carries one call and one reply, both in JSON.
// The bundle file directly follows a "start" call, and the archive of a folder follows a "command" call.
// A "stage" call is followed by the start of the bundle file, and then by the large files that the call offers.
// During an upgrade the two sides run different versions, so fields may be added but never changed.
type (
	// Call is a request from the node to the root unit. Each method reads only some of the fields; see dispatch.
	Call struct {
		Method  Method         `json:"method"`
		Job     Job            `json:"job,omitzero"`
		Attempt int64          `json:"attempt"`
		Phase   messages.Phase `json:"phase"`
		Problem string         `json:"problem,omitempty"`
		Line    string         `json:"line,omitempty"`  // for MethodWait: the Status.ErrorLine that the caller knows
		Brief   bool           `json:"brief,omitempty"` // for MethodCheck: limit the script to RevertGrace

		Output  messages.OutputQuery `json:"output,omitzero"`
		Command run.Job              `json:"command,omitzero"`
		Self    trust.Identity       `json:"self,omitzero"`
		Signers []string             `json:"signers,omitempty"`
		Offered []int                `json:"offered,omitempty"` // large files, by their index in signed.LargeFiles
	}
	// Reply is the answer to a Call. Error and Refusal describe a failure. Each method fills at most one other field.
	Reply struct {
		Status   Status         `json:"status"`
		Error    string         `json:"error"`
		Refusal  string         `json:"refusal"` // a key of Refusals
		Chunk    messages.Chunk `json:"chunk,omitzero"`
		Deferral string         `json:"deferral,omitempty"`

		Facts         FactsResult            `json:"facts,omitzero"`
		AcceptedState messages.AcceptedState `json:"holdings,omitzero"`

		Command messages.RunResult `json:"command,omitzero"`

		Lacking []int `json:"lacking,omitempty"` // large files, as in Call.Offered

		// The cause of Error, if it is of one of these types.
		NoRoom    *durable.NoRoomError `json:"no_room,omitempty"`
		Unlabeled *list.UnlabeledError `json:"unlabeled,omitempty"`
	}
)

// Method says what a Call asks for.
type Method string

// The methods.
const (
	MethodStage         Method = "stage"    // verify a bundle, and list or copy the large files that the machine lacks
	MethodStart         Method = "start"    // verify a bundle, and begin an attempt
	MethodOutput        Method = "output"   // read what scripts and commands have printed
	MethodWait          Method = "wait"     // wait until an attempt has left a phase
	MethodConfirm       Method = "confirm"  // report whether the node's network test has passed
	MethodAbandon       Method = "abandon"  // fail an attempt whose push was rolled back
	MethodCheck         Method = "check"    // run the check script
	MethodFacts         Method = "facts"    // run the facts script
	MethodAcceptedState Method = "holdings" // list the push, secrets and labels that the machine has accepted
	MethodDeferral      Method = "deferral" // ask whether a deferred attempt must still wait
	MethodCommand       Method = "command"  // start or follow a command of "pacectl run"
	MethodSigners       Method = "signers"  // update the trusted keys from the fleet's signer list
	MethodLeave         Method = "leave"    // delete the secrets, because the machine has left its fleet
)

// Refusals names the errors that errors.Is must still recognize on the node's side of the socket.
var Refusals = map[string]error{
	"no-keys": trust.ErrNoKeys, "untrusted": trust.ErrUntrusted, "fleet": trust.ErrFleet,
	"older": trust.ErrOlder, "damaged": signed.ErrDamaged, "busy": ErrBusy, "identity": trust.ErrIdentity,
	"not-selected": trust.ErrNotSelected, "cannot-adopt": ErrCannotAdopt, "not-staged": largefiles.ErrNotStaged,
}

const (
	maxCall        = 8 << 20          // bytes; up to 4 MiB of provisioned files, in base64
	maxConnections = 8                // calls that are answered at once
	receiveTimeout = 5 * time.Minute  // to read a call, and the file that follows it
	idleTimeout    = 5 * time.Second  // without a call, before the root unit may exit
	shutdownGrace  = 10 * time.Second // for a script that has started a shutdown to exit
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

	// Once this process has exited, systemd kills the rest of the unit without SIGTERM. So first end the daemons that
	// scripts have left behind. EndDaemons ends all other processes of this cgroup, so only the real root unit may
	// call it. On Linux, CanReboot tests exactly that: it is false in a test, or after a start by hand.
	if (power.System{}).CanReboot() {
		defer process.EndDaemons()
	}

	options := Options{
		ApplyTimeout:   timeout("PACE_APPLY_TIMEOUT"),
		ConfirmTimeout: timeout("PACE_CONFIRM_TIMEOUT"),
		Power:          power.System{},
		Log:            log,
		ownCgroup:      true,
	}
	return serve(ctx, unix, trust.RootHome, options, idleTimeout)
}

// serve resumes an interrupted attempt and answers calls. It returns when ctx ends or it has nothing to do.
// systemd keeps the socket open and starts the program again, in its newest version, for the next call.
func serve(ctx context.Context, listener *net.UnixListener, home trust.Home, o Options, idle time.Duration) error {
	a := newApplier(home, o)
	defer a.close()
	var handlers sync.WaitGroup
	// On return, cancel runs first and closes the connections. So the handlers end before the applier is closed.
	defer handlers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })

	a.resume()

	openCalls := make(chan struct{}, maxConnections) // one element for each running handler
	for {
		listener.SetDeadline(time.Now().Add(idle))
		conn, err := listener.Accept()
		switch {
		case err == nil:
			openCalls <- struct{}{}
			handlers.Go(func() {
				a.handle(ctx, conn)
				<-openCalls
			})
		case ctx.Err() != nil:
			a.awaitScriptAtShutdown()
			a.runs.AwaitAtShutdown(shutdownGrace)
			return nil
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case len(openCalls) == 0 && a.runs.IsIdle():
			// No call has come for a while. Exit, unless an attempt is running or its state is not on disk yet.
			// If the state could not be loaded, no attempt runs.
			if s, _ := a.store.current(); !s.Status.Phase.Running() && !a.store.hasUnsaved() {
				return nil
			}
		}
	}
}

// awaitScriptAtShutdown gives a script that ends with "systemctl reboot" the time to exit.
// Otherwise the script would start over after the boot, and reboot again.
func (a *applier) awaitScriptAtShutdown() {
	s, _ := a.store.current()
	inScript := s.Status.Phase == messages.Applying || s.Status.Phase == messages.Reverting
	if !inScript || !a.scriptShutsDown(&s) {
		return
	}

	ctx, cancel := context.WithTimeout(a.ctx, shutdownGrace)
	defer cancel()
	_, _ = a.wait(ctx, s.Status.Attempt, s.Status.Phase, s.Status.ErrorLine)
}

// handle answers the one call on conn.
func (a *applier) handle(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })

	answer, err := a.receiveCall(ctx, conn, cancel)
	if ctx.Err() != nil {
		return
	}

	if err != nil {
		answer.Error = clip.Error(err.Error())
		answer.NoRoom, _ = errors.AsType[*durable.NoRoomError](err)
		answer.Unlabeled, _ = errors.AsType[*list.UnlabeledError](err)
	}
	for name, refusal := range Refusals {
		if errors.Is(err, refusal) {
			answer.Refusal = name
		}
	}
	_ = json.NewEncoder(conn).Encode(answer) // The caller reports a missing reply.
}

// receiveCall reads a call and runs its method. It calls hungUp if the caller stops waiting.
func (a *applier) receiveCall(ctx context.Context, conn net.Conn, hungUp func()) (Reply, error) {
	conn.SetReadDeadline(time.Now().Add(receiveTimeout))
	var request Call
	decoder := json.NewDecoder(io.LimitReader(conn, maxCall))
	if err := decoder.Decode(&request); err != nil {
		return Reply{}, errors.New("invalid or oversized request to the bundle service")
	}

	// A wait can take any time, so it has no deadline. It ends when the caller hangs up.
	if request.Method == MethodWait {
		conn.SetReadDeadline(time.Time{})
		go func() {
			_, _ = conn.Read(make([]byte, 1)) // returns when either side hangs up
			hungUp()
		}()
	}

	var rest io.Reader = conn
	if request.Method == MethodStage {
		rest = patientReader{conn: conn}
	}
	return a.dispatch(ctx, request, io.MultiReader(decoder.Buffered(), rest))
}

// patientReader times out only after receiveTimeout without progress, because large files can take any time.
type patientReader struct{ conn net.Conn }

func (r patientReader) Read(p []byte) (int, error) {
	r.conn.SetReadDeadline(time.Now().Add(receiveTimeout))
	return r.conn.Read(p)
}

// dispatch runs a call's method. file is the bundle or the archive that follows the call.
func (a *applier) dispatch(ctx context.Context, request Call, file io.Reader) (answer Reply, err error) {
	// Until the state is loaded, each call tries again, so a repaired or deleted state file needs no restart.
	// If the file is still damaged, the methods that need the state report that.
	if !a.store.isLoaded() {
		_ = a.loadAndResume()
	}

	switch request.Method {
	case MethodStage:
		answer.Lacking, err = a.stage(ctx, request.Job.Request, request.Offered, file)
	case MethodStart:
		err = a.start(request.Job, file)
	case MethodConfirm:
		err = a.confirm(confirmation{Attempt: request.Attempt, Phase: request.Phase, Problem: request.Problem})
	case MethodAbandon:
		err = a.abandon(request.Job.AttemptID)
	case MethodCheck:
		a.runs.RemoveUnusedStdout() // Checks come regularly, so they also delete the old output of commands.
		a.largeFiles.RemoveOldStaged()
		answer.Status, err = a.check(request.Brief)
	case MethodFacts:
		answer.Facts, err = a.facts()
	case MethodAcceptedState:
		answer.AcceptedState, err = a.acceptedState(request.Self.Fleet)
	case MethodDeferral:
		answer.Deferral, err = a.deferral()
	case MethodOutput:
		answer.Chunk, err = a.history.output(request.Output)
	case MethodCommand:
		answer.Command, err = a.runs.Answer(ctx, request.Command, file)
	case MethodSigners:
		err = a.verifier.FollowSigners(request.Self, request.Signers)
	case MethodLeave:
		a.largeFiles.DropStaged()
		err = secrets.DeleteAll(a.home)
	case MethodWait:
		answer.Status, err = a.wait(ctx, request.Attempt, request.Phase, request.Line)
	default:
		err = errors.New("unknown request to the bundle service")
	}
	return answer, err
}

// InProcess answers the same calls inside the node, on a machine without a root unit.
type InProcess struct{ applier *applier }

// NewInProcess returns the executor for home. Call Resume next. Only one executor may use a Home at a time.
func NewInProcess(home trust.Home, o Options) InProcess {
	return InProcess{applier: newApplier(home, o)}
}

// Resume loads the state, and continues an unfinished attempt in the background.
func (p InProcess) Resume() { p.applier.resume() }

// Do answers one call.
func (p InProcess) Do(ctx context.Context, request Call, file io.Reader) (Reply, error) {
	return p.applier.dispatch(ctx, request, file)
}

// CanReboot reports whether this machine reboots when a bundle asks for it.
func (p InProcess) CanReboot() bool { return p.applier.Power.CanReboot() }

// Close leaves a running apply or undo to the next process, which waits for it.
func (p InProcess) Close() { p.applier.close() }
