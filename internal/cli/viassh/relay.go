package viassh

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/display"
)

// A command about the fleet runs on the workstation, so the host gets neither the signing key nor the terminal.
// It sends its requests through "pacectl relay" on the host, over one ssh connection.
// Each request and each reply is one line of JSON. If a request has an attachment, its bytes follow that line.
//
// The workstation need not wait for a reply before it sends the next request, so an upload can fill a link with a long
// delay. The relay works on several requests at once, and replies in the order of the requests.

const (
	// relayGreeting is the relay's first line. Whatever the host's shell prints before it is skipped.
	relayGreeting = "pacectl relay 1"
	// maxRelayLine leaves room for the largest answer in base64.
	maxRelayLine = 2 * wire.MaxStatusAnswer
	// maxAttachment is more than any node accepts.
	maxAttachment = 4 << 20
	// maxRelayed is how many requests the relay holds at once. Further ones wait in the buffers of ssh.
	maxRelayed = 8
)

// relayTimeout limits the wait for the greeting, and for a reply to a request without a deadline. Without it, pacectl
// would wait for ever if the login or the relay hangs. It exceeds the two minutes that sshd allows for a password.
// It is a variable for the tests.
var relayTimeout = 3 * time.Minute

type relayRequest struct {
	Request  api.Request   `json:"request"`              // without its attachment
	Attached uint32        `json:"attached,omitempty"`   // the size of the attachment, in bytes
	Timeout  time.Duration `json:"timeout_ns,omitempty"` // 0 means the operation's default timeout
}

// relayReply has one of three results: the node's answer, the node's refusal, or a failure to reach the node.
type relayReply struct {
	Answer  []byte       `json:"answer,omitempty"`
	Refusal *wire.Error  `json:"refusal,omitempty"`
	Failure *api.Failure `json:"failure,omitempty"`
	Unsent  bool         `json:"unsent,omitempty"` // the request never left the host, so it had no effect
}

// Node is the relay's way to the node on its own host. It must be safe for concurrent use.
type Node interface {
	Send(context.Context, api.Request) ([]byte, error)
	// Close drops all connections. The next Send connects again.
	Close()
}

// ServeRelay is the host's end of the relay. It passes requests to node until its input ends.
func ServeRelay(ctx context.Context, node Node, stdin io.Reader, stdout io.Writer) error {
	fmt.Fprintln(stdout, "\n"+relayGreeting) // The newline ends any unfinished line from the host's shell.

	// Each element of pending will deliver one reply. The loop below holds one more.
	pending := make(chan chan relayReply, maxRelayed-1)
	var readErr error
	go func() {
		defer close(pending)
		readErr = readRequests(stdin, func(request relayRequest) {
			reply := make(chan relayReply, 1)
			pending <- reply
			go func() { reply <- relayOne(ctx, node, request) }()
		})
	}()

	replies := json.NewEncoder(stdout)
	for reply := range pending {
		if err := replies.Encode(<-reply); err != nil {
			return err
		}
	}
	return readErr
}

// readRequests calls handle for each complete request, until the input ends.
// An incomplete request is no error: if the link broke within a request, the workstation connects again.
func readRequests(stdin io.Reader, handle func(relayRequest)) error {
	limited := &io.LimitedReader{R: stdin}
	input := bufio.NewReader(limited)
	for {
		// Limit the size of each request. An ssh key may be restricted to running the relay, as for CI, and such a
		// client must not be able to fill the host's memory.
		limited.N = maxRelayLine
		request, err := readRequest(input)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		}
		if err != nil {
			return err
		}
		handle(request)
	}
}

func readRequest(input *bufio.Reader) (request relayRequest, err error) {
	line, err := input.ReadBytes('\n')
	if err != nil {
		return request, err
	}
	if err := json.Unmarshal(line, &request); err != nil {
		return request, err
	}
	if request.Attached > maxAttachment {
		return request, errors.New("the request is too large")
	}

	attachment := make([]byte, request.Attached)
	_, err = io.ReadFull(input, attachment)
	request.Request.Payload = api.JoinPayload(request.Request.Payload, attachment)
	return request, err
}

func relayOne(ctx context.Context, node Node, request relayRequest) relayReply {
	if request.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, request.Timeout)
		defer cancel()
	}

	answer, err := node.Send(ctx, request.Request)
	if err == nil {
		return relayReply{Answer: answer}
	}
	if refused, ok := errors.AsType[*wire.Error](err); ok {
		return relayReply{Refusal: refused}
	}
	// Disconnect, so that the next request may find another leader. That also ends the concurrent requests, which does
	// no harm: only an upload has any, and it begins again after this failure anyway.
	node.Close()
	return relayReply{Failure: new(api.FailureOf(err)), Unsent: api.Unsent(err)}
}

// relay is the workstation's end of the ssh connection. It is safe for concurrent use.
type relay struct {
	host    string
	input   io.WriteCloser
	replies *bufio.Scanner
	output  io.ReadCloser
	close   func() error // ends ssh, and returns how it ended; it may be called again
	hungUp  atomic.Bool

	writing  sync.Mutex    // keeps each request together, and guards lastRead
	lastRead chan struct{} // is closed once the reply to the latest request has been read; nil before the first
}

// Caller returns an api.Caller for the host. It connects at the first request, and again after an error.
// The connection lasts until Close, or until session ends.
func (l *Link) Caller(session context.Context) api.Caller {
	return func(ctx context.Context, request api.Request) ([]byte, error) {
		r, hasFallback, err := l.currentRelay(session)
		if err != nil {
			return nil, &api.UnsentError{Err: err}
		}
		answer, err := r.send(ctx, request)
		if !api.Unsent(err) || !hasFallback {
			return answer, err
		}

		// The request has certainly had no effect, so another host may get it.
		r.hangUp()
		if r, _, err = l.currentRelay(session); err != nil {
			return nil, &api.UnsentError{Err: err}
		}
		return r.send(ctx, request)
	}
}

// currentRelay returns the connection, and connects first if there is none or it has ended.
// hasFallback means that the connection was open already, and that a new one could choose another host.
func (l *Link) currentRelay(session context.Context) (_ *relay, hasFallback bool, err error) {
	l.connecting.Lock()
	defer l.connecting.Unlock()

	if l.relay != nil && !l.relay.hungUp.Load() {
		return l.relay, l.hasSeveralHosts(), nil
	}
	l.Close()
	err = l.connect(session)
	return l.relay, false, err
}

// Close ends the connection, if there is one. The next request connects again.
func (l *Link) Close() {
	if l.relay != nil {
		_ = l.relay.close() // A request has already reported any failure.
		l.relay = nil
	}
}

// send sends one request. If the connection fails, send closes it, so all other open requests fail too.
func (r *relay) send(ctx context.Context, request api.Request) ([]byte, error) {
	reply, err := r.exchange(ctx, request)
	switch {
	case err != nil:
		_ = r.close() // err says more than the exit status of ssh.
		return nil, &api.NoAnswerError{Where: r.host, Err: cmp.Or(ctx.Err(), err)}
	case reply.Refusal != nil:
		return nil, reply.Refusal
	case reply.Failure != nil:
		// The host must not turn a failure into a success. A shell would read the exit status 256 as 0.
		// So keep the status between 1 and 125. Higher ones belong to the shell and to ssh.
		reply.Failure.Exit = min(max(reply.Failure.Exit, 1), shellErrors-1)
		if reply.Unsent {
			return nil, &api.UnsentError{Err: reply.Failure}
		}
		return nil, reply.Failure
	}
	return reply.Answer, nil
}

// openRelay starts "pacectl relay" with flags on l.Host, and sets l.relay.
func (l *Link) openRelay(ctx context.Context, flags ...string) error {
	args := slices.Concat(l.Flags, []string{"relay"}, flags)
	messages := WatchLogin(l.Host, l.Stderr)
	defer messages.End()

	var cause error
	err := l.tryPacectl(ctx, args, messages, func(command string, stderr io.Writer) (status int, _ error) {
		status, cause = l.startRelay(ctx, command, stderr)
		// This status is from the login, such as nologin, or csh without pacectl in its PATH.
		// Only with --socket can the relay itself fail in that way before its greeting.
		if status == config.ExitFailed && len(flags) == 0 {
			status = commandNotFound
		}
		return status, cause
	})

	// The host has printed at most a message. A command with requests still owes its result, as for --json.
	status, ended := errors.AsType[ui.ExitStatus](err)
	if !ended || len(flags) > 0 {
		return err
	}
	failure := &api.Failure{Code: api.CodeFailed, Exit: int(status),
		Reason: fmt.Sprintf("pacectl on %s has taken no request: %v", l.Host, cause),
		// Without the quotes, that command would get --via.
		Remedy: "Check that this works: ssh " + display.Argument(l.Host) + ` "pacectl status"`}
	if status == config.ExitConfig {
		failure.Code = api.CodeConfiguration
	}
	return failure
}

// startRelay sets l.relay. If the relay's greeting never arrives, it returns ssh's exit status and error.
// The status is 0 if ssh could not start, or was ended because of relayTimeout.
func (l *Link) startRelay(ctx context.Context, command string, stderr io.Writer) (status int, err error) {
	ssh := Command(ctx, l.Host, command)
	ssh.Stderr = stderr
	input, inputErr := ssh.StdinPipe()
	output, outputErr := ssh.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return 0, err
	}
	if err := ssh.Start(); err != nil {
		return 0, err
	}

	r := &relay{host: l.Host, input: input, output: output, replies: bufio.NewScanner(output)}
	r.close = sync.OnceValue(func() error {
		r.hangUp()
		killTimer := time.AfterFunc(sshExitTimeout, func() { _ = ssh.Process.Kill() })
		defer killTimer.Stop()
		return ssh.Wait()
	})
	r.replies.Buffer(nil, maxRelayLine)
	timeout := time.AfterFunc(relayTimeout, r.hangUp)
	defer timeout.Stop()
	printed := "" // the last line of the login's own output, which may say why the relay has not started
	for r.replies.Scan() {
		line := strings.TrimSpace(r.replies.Text())
		if line == relayGreeting {
			l.relay = r
			return 0, nil
		}
		printed = cmp.Or(line[:min(len(line), maxShellOutput)], printed)
	}

	timedOut := !timeout.Stop() // Stop returns false if the timer has fired.
	err = r.close()
	if err == nil {
		err = errors.New("it ended without an answer")
	}
	if printed != "" {
		err = fmt.Errorf("%w, and printed %s", err, display.Quote(printed))
	}
	if timedOut {
		return 0, fmt.Errorf("it did not start within %s", display.Span(relayTimeout))
	}
	return ssh.ProcessState.ExitCode(), err
}

// exchange writes one request, and reads its reply. If that takes too long, it hangs up.
func (r *relay) exchange(ctx context.Context, request api.Request) (reply relayReply, err error) {
	document, attachment := api.SplitPayload(request.Payload)
	request.Payload = document
	message := relayRequest{Request: request, Attached: uint32(len(attachment))}
	if deadline, limited := ctx.Deadline(); limited {
		message.Timeout = time.Until(deadline)
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(message.Timeout, relayTimeout))
	defer cancel()
	cancelHangUp := context.AfterFunc(ctx, r.hangUp) // Only closing the pipes ends a blocked read or write.
	defer cancelHangUp()

	line, err := json.Marshal(message)
	if err != nil {
		return reply, &api.UnsentError{Err: err}
	}
	previousRead, read, err := r.write(append(line, '\n'), attachment)
	if err != nil {
		return reply, &api.UnsentError{Err: err} // The relay drops a partial request, so that has had no effect.
	}

	defer close(read)
	if previousRead != nil {
		<-previousRead // If that takes too long, hanging up ends it.
	}
	if !r.replies.Scan() {
		return reply, cmp.Or(ctx.Err(), r.replies.Err(), errors.New("the ssh connection has ended"))
	}
	err = json.Unmarshal(r.replies.Bytes(), &reply)
	return reply, err
}

// write sends a request, and gives it the next place in the order of the replies.
// The caller must wait for previousRead unless that is nil, then read one reply, and then close read.
func (r *relay) write(line, attachment []byte) (previousRead, read chan struct{}, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()

	_, err = r.input.Write(line)
	if err == nil && len(attachment) > 0 {
		_, err = r.input.Write(attachment)
	}
	if err != nil {
		r.hangUp() // The relay would take the next request for the rest of this one.
		return nil, nil, err
	}

	previousRead = r.lastRead
	r.lastRead = make(chan struct{})
	return previousRead, r.lastRead, nil
}

func (r *relay) hangUp() {
	r.hungUp.Store(true)
	r.input.Close()
	r.output.Close()
}
