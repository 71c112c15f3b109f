package executor

// This file serves the root unit's socket: it reads each Call, and writes its Reply.

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"pace-node/internal/bundle/list"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
	"pace-node/internal/system/durable"
)

const (
	maxCall        = 8 << 20          // bytes; up to 4 MiB of provisioned files, in base64
	maxConnections = 8                // calls that are answered at once
	receiveTimeout = 5 * time.Minute  // to read a call, and the file that follows it
	idleTimeout    = 5 * time.Second  // without a call, before the root unit may exit
	shutdownGrace  = 10 * time.Second // for a script that has started a shutdown to exit
)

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
		answer.OtherLabels, _ = errors.AsType[*OtherLabelsError](err)
		answer.Refusal = nameOfRefusal(err)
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
