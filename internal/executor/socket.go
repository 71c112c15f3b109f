package executor

import (
	"cmp"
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

	"pace-node/internal/host/power"
	"pace-node/internal/limit"
	"pace-node/internal/signed"
)

// Under systemd, the node is a service without privileges, and a second unit, the root unit, runs scripts for it.
// The two share only a socket. Each connection carries one call and one reply, both in JSON.
// The bundle file directly follows a "start" call, and the archive of a folder follows a "command" call.
// During an upgrade the two sides run different versions, so fields may be added but never changed.
type (
	call struct {
		Method  method `json:"method"`
		Job     job    `json:"job,omitzero"`
		Attempt int64  `json:"attempt"`
		Phase   Phase  `json:"phase"`
		Problem string `json:"problem,omitempty"`

		Output  OutputQuery `json:"output,omitzero"`
		Command commandJob  `json:"command,omitzero"`
		Self    Identity    `json:"self,omitzero"`
		Signers []string    `json:"signers,omitempty"`
	}
	reply struct {
		Status   Status `json:"status"`
		Error    string `json:"error"`
		Refusal  string `json:"refusal"` // a key of refusals
		Chunk    Chunk  `json:"chunk,omitzero"`
		Deferral string `json:"deferral,omitempty"`

		Command CommandResult `json:"command,omitzero"`
	}
)

// method names a method of backend.
type method string

const (
	methodStart    method = "start"
	methodOutput   method = "output"
	methodWait     method = "wait"
	methodConfirm  method = "confirm"
	methodCheck    method = "check"
	methodDeferral method = "deferral"
	methodCommand  method = "command"
	methodSigners  method = "signers"
)

var refusals = map[string]error{
	"no-keys": ErrNoKeys, "untrusted": ErrUntrusted, "fleet": ErrFleet,
	"older": ErrOlder, "damaged": signed.ErrDamaged, "busy": ErrBusy, "identity": ErrIdentity,
	"not-selected": ErrNotSelected, "cannot-adopt": ErrCannotAdopt,
}

const (
	maxCall        = 8 << 20 // bytes; up to 4 MiB of provisioned files, in base64
	maxConnections = 8
	receiveTimeout = 5 * time.Minute
	idleTimeout    = 5 * time.Second
	shutdownGrace  = 10 * time.Second
)

var errNoReply = errors.New("the bundle service did not reply; run: journalctl -u " + ServiceUnit)

type remoteError struct{ reply reply }

func (e remoteError) Error() string { return e.reply.Error }
func (e remoteError) Unwrap() error { return refusals[e.reply.Refusal] }

// client calls the root unit.
type client struct{ home Home }

func (c client) start(ctx context.Context, j job, file io.Reader) error {
	_, err := c.call(ctx, call{Method: methodStart, Job: j}, file)
	return err
}

func (c client) wait(ctx context.Context, attempt int64, phase Phase) (Status, error) {
	return c.call(ctx, call{Method: methodWait, Attempt: attempt, Phase: phase}, nil)
}

func (c client) followSigners(ctx context.Context, self Identity, versions []string) error {
	_, err := c.call(ctx, call{Method: methodSigners, Self: self, Signers: versions}, nil)
	return err
}

func (c client) confirm(ctx context.Context, verdict confirmation) error {
	request := call{Method: methodConfirm, Attempt: verdict.Attempt, Phase: verdict.Phase, Problem: verdict.Problem}
	_, err := c.call(ctx, request, nil)
	return err
}

func (c client) check(ctx context.Context) (Status, error) {
	return c.call(ctx, call{Method: methodCheck}, nil)
}

func (c client) command(ctx context.Context, j commandJob, archive io.Reader) (CommandResult, error) {
	r, err := c.exchange(ctx, call{Method: methodCommand, Command: j}, archive)
	return r.Command, err
}

func (client) close() {}

func (c client) call(ctx context.Context, request call, file io.Reader) (Status, error) {
	answer, err := c.exchange(ctx, request, file)
	return answer.Status, err
}

func (c client) exchange(ctx context.Context, request call, file io.Reader) (reply, error) {
	data, err := json.Marshal(request)
	if err != nil {
		return reply{}, err
	}

	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: c.home.Socket})
	if err != nil {
		if keys, err := c.home.Keys(); len(keys) == 0 {
			return reply{}, cmp.Or(err, ErrNoKeys)
		}
		return reply{}, fmt.Errorf("cannot reach the bundle service: %w; run: sudo systemctl start %s",
			err, SocketUnit)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	// Writes fail when root refuses the bundle early. The reply has the reason.
	conn.Write(data)
	if file != nil {
		io.Copy(conn, file)
		conn.CloseWrite()
	}

	var r reply
	if err := json.NewDecoder(conn).Decode(&r); err != nil {
		return reply{}, cmp.Or(ctx.Err(), errNoReply)
	}
	if r.Error != "" {
		return reply{}, remoteError{reply: r}
	}
	return r, nil
}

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
	if os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		return fmt.Errorf("%s is only for %s; to enable it, run: sudo pacectl trust FILE.pub", RootUnitFlag, SocketUnit)
	}

	socket := os.NewFile(3, SocketUnit) // sd_listen_fds(3)
	listener, err := net.FileListener(socket)
	socket.Close() // scripts must not inherit it
	if err != nil {
		return err
	}
	defer listener.Close()
	unix, ok := listener.(*net.UnixListener)
	if !ok {
		return fmt.Errorf("%s must listen on a Unix socket", SocketUnit)
	}

	timeout := func(name string) time.Duration {
		d, err := limit.ParseDuration(os.Getenv(name))
		if err != nil || d <= 0 {
			log.Warn("Invalid duration; using the default", "variable", name)
		}
		return max(d, 0)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	options := Options{
		ApplyTimeout:   timeout("PACE_APPLY_TIMEOUT"),
		ConfirmTimeout: timeout("PACE_CONFIRM_TIMEOUT"),
		Power:          power.System{},
		Log:            log,
		ownCgroup:      true,
	}
	return serve(ctx, unix, rootHome, options, idleTimeout)
}

// serve resumes an interrupted attempt and answers calls. It returns when ctx ends or it has nothing to do.
// systemd keeps the socket open and starts the program again, in its newest version, for the next call.
func serve(ctx context.Context, listener *net.UnixListener, home Home, o Options, idle time.Duration) error {
	a := newApplier(home, o)
	defer a.close()
	var handlers sync.WaitGroup
	defer handlers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })

	if _, _, err := a.current(); err != nil {
		a.Log.Error("Cannot run bundles", "error", err) // keep serving, so that callers see the error
	}

	slots := make(chan struct{}, maxConnections)
	for {
		listener.SetDeadline(time.Now().Add(idle))
		conn, err := listener.Accept()
		switch {
		case err == nil:
			slots <- struct{}{}
			handlers.Go(func() {
				a.handle(ctx, conn)
				<-slots
			})
		case ctx.Err() != nil:
			a.awaitScriptAtShutdown()
			a.awaitCommandsAtShutdown()
			return nil
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case len(slots) == 0 && a.commands.idle():
			if s, _, _ := a.current(); !s.Status.Phase.Running() && !a.unsaved.Load() {
				return nil
			}
		}
	}
}

// awaitScriptAtShutdown gives a script that ends with "systemctl reboot" the time to exit.
// Otherwise the script would start over after the boot, and reboot again.
func (a *applier) awaitScriptAtShutdown() {
	s, _, _ := a.current()
	inScript := s.Status.Phase == Applying || s.Status.Phase == Reverting
	if !inScript || !a.scriptShutsDown(&s) {
		return
	}

	ctx, cancel := context.WithTimeout(a.ctx, shutdownGrace)
	defer cancel()
	_, _ = a.wait(ctx, s.Status.Attempt, s.Status.Phase)
}

// handle answers the one call on conn.
func (a *applier) handle(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })

	answer, err := a.dispatch(ctx, conn, cancel)
	if ctx.Err() != nil {
		return
	}

	if err != nil {
		answer.Error = head(signed.OneLine(err.Error()), maxError)
	}
	for name, refusal := range refusals {
		if errors.Is(err, refusal) {
			answer.Refusal = name
		}
	}
	_ = json.NewEncoder(conn).Encode(answer) // The caller reports a missing reply.
}

// dispatch reads a call and runs its method. It calls hungUp if the caller stops waiting.
func (a *applier) dispatch(ctx context.Context, conn net.Conn, hungUp func()) (answer reply, err error) {
	conn.SetReadDeadline(time.Now().Add(receiveTimeout))
	var request call
	decoder := json.NewDecoder(io.LimitReader(conn, maxCall))
	if decoder.Decode(&request) != nil {
		return reply{}, errors.New("invalid or oversized request to the bundle service")
	}

	switch request.Method {
	case methodStart:
		err = a.start(ctx, request.Job, io.MultiReader(decoder.Buffered(), conn))
	case methodConfirm:
		err = a.confirm(ctx, confirmation{Attempt: request.Attempt, Phase: request.Phase, Problem: request.Problem})
	case methodCheck:
		answer.Status, err = a.check(ctx)
	case methodDeferral:
		answer.Deferral, err = a.deferral(ctx)
	case methodOutput:
		answer.Chunk, err = a.output(ctx, request.Output)
	case methodCommand:
		answer.Command, err = a.command(ctx, request.Command, io.MultiReader(decoder.Buffered(), conn))
	case methodSigners:
		err = a.followSigners(ctx, request.Self, request.Signers)
	case methodWait:
		conn.SetReadDeadline(time.Time{})
		go func() {
			_, _ = conn.Read(make([]byte, 1)) // returns when either side hangs up
			hungUp()
		}()
		answer.Status, err = a.wait(ctx, request.Attempt, request.Phase)
	default:
		err = errors.New("unknown request to the bundle service")
	}
	return answer, err
}
