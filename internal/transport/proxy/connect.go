package proxy

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxAnswer limits the status lines and the headers of all answers to one request, together.
const maxAnswer = 16 << 10

var (
	// ErrHungUp means that the proxy has accepted the connection, and closed it without an answer.
	ErrHungUp  = errors.New("it closed the connection")
	errNotHTTP = errors.New("its answer is not HTTP")
	errTooLong = errors.New("its answer is longer than 16 KiB")
)

// statusTexts has the usual answers of proxies. It replaces http.StatusText, because importing net/http would double
// the size of checksettings.exe, which the Windows installer runs.
var statusTexts = map[int]string{
	400: "Bad Request", 401: "Unauthorized", 403: "Forbidden", 405: "Method Not Allowed",
	407: "Proxy Authentication Required",
	500: "Internal Server Error", 502: "Bad Gateway", 503: "Service Unavailable", 504: "Gateway Timeout",
}

// Error says why a proxy made no connection.
type Error struct {
	Proxy  string // host:port
	Target string // host:port

	Reached bool  // the proxy accepted the TCP connection
	Status  int   // of the proxy's answer, or 0 if it gave none
	Err     error // why the proxy gave no answer

	Offered []string      // the kinds of login that the answer offers, such as Basic or NTLM
	Wait    time.Duration // the wait between two logins; only set if Client repeats an earlier refusal
}

// Is lets errors.Is find ErrHungUp. Error has no Unwrap,
// because a caller could then mistake the proxy's failure for the target's.
func (e *Error) Is(target error) bool { return target == ErrHungUp && e.Err == ErrHungUp }

// Error describes the failure. It never quotes the proxy's own text, because a proxy may repeat the request, which has
// the password. The words after the status code come from statusTexts.
func (e *Error) Error() string {
	switch {
	case !e.Reached:
		return fmt.Sprintf("cannot reach the proxy %s (%v)", e.Proxy, withoutAddresses(e.Err))
	case errors.Is(e.Err, context.DeadlineExceeded):
		return fmt.Sprintf("the proxy %s did not connect to %s in time", e.Proxy, e.Target)
	case e.Err != nil:
		return fmt.Sprintf("the proxy %s did not connect to %s (%v)", e.Proxy, e.Target, withoutAddresses(e.Err))
	}

	answer := strings.TrimSpace(strconv.Itoa(e.Status) + " " + statusTexts[e.Status])
	return fmt.Sprintf("the proxy %s answered %q, %s", e.Proxy, answer, e.meaning())
}

// RefusesLogin reports whether the proxy has refused a missing or wrong user or password.
func (e *Error) RefusesLogin() bool { return e.Status == 407 || e.Status == 401 }

// LacksBasic reports whether the proxy wants a kind of login that this package does not support.
func (e *Error) LacksBasic() bool {
	return e.RefusesLogin() && len(e.Offered) > 0 && !slices.Contains(e.Offered, "Basic")
}

func (e *Error) meaning() string {
	switch {
	case e.LacksBasic():
		return "and offers only " + strings.Join(e.Offered, " and ") + " logins, which pace-node does not support. " +
			"Ask the network's administrator to allow Basic authentication, or to exempt this machine"
	case e.RefusesLogin() && e.Wait > 0:
		return fmt.Sprintf("so the user or the password of --proxy is wrong or missing. "+
			"To keep the account from being locked, this machine waits %.0f min between tries", e.Wait.Minutes())
	case e.RefusesLogin():
		return "so the user or the password of --proxy is wrong or missing"
	case e.Status >= 500:
		return "so it cannot find or reach " + e.Target
	case strings.HasSuffix(e.Target, ":443"):
		return "so it does not allow connections to " + e.Target
	}
	return "so it does not allow connections to " + e.Target + ". Most proxies allow only port 443"
}

// withoutAddresses removes the prefix of a network error, such as "dial tcp 192.0.2.1:3128". Error already names the
// proxy.
func withoutAddresses(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return err
}

// connect asks the proxy at the other end of conn for a connection to target. It returns nil if the proxy agrees.
func (p Proxy) connect(ctx context.Context, conn net.Conn, target string) *Error {
	request := "CONNECT " + target + " HTTP/1.1\r\nHost: " + target + "\r\nUser-Agent: pace-node\r\n"
	if p.password != "" { // A user without a password would only count as a wrong login.
		// Parse has decoded the password. It has validated the user, but keeps the user percent-encoded.
		user, _ := url.PathUnescape(p.user)
		login := base64.StdEncoding.EncodeToString([]byte(user + ":" + p.password))
		request += "Proxy-Authorization: Basic " + login + "\r\n"
	}

	// If ctx ends, a deadline in the past interrupts the write and the reads.
	stopWatching := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	_, _ = io.WriteString(conn, request+"\r\n") // After a failure, the read fails too.
	status, head, err := readAnswer(conn)
	if !stopWatching() { // ctx has interrupted the read
		err = ctx.Err()
	}

	failure := &Error{Proxy: p.Endpoint, Target: target, Reached: true, Err: err}
	if err != nil {
		return failure
	}
	if status >= 200 && status <= 299 { // Such an answer has no body, even if its headers announce one.
		return nil
	}

	failure.Status = status
	failure.Offered = offeredSchemes(head)
	return failure
}

// offeredSchemes returns the kinds of login that the head of an answer offers. It knows only the usual ones, so that
// no text of the proxy gets into an error.
func offeredSchemes(head string) (offered []string) {
	var words []string
	for line := range strings.Lines(strings.ToLower(head)) {
		name, value, _ := strings.Cut(line, ":")
		if name == "proxy-authenticate" || name == "www-authenticate" {
			words = append(words, strings.Fields(strings.ReplaceAll(value, ",", " "))...)
		}
	}

	for _, scheme := range []string{"Basic", "Bearer", "Digest", "Kerberos", "Negotiate", "NTLM"} {
		if slices.Contains(words, strings.ToLower(scheme)) {
			offered = append(offered, scheme)
		}
	}
	return offered
}

// readAnswer returns the status and the head of the final answer. Any number of interim answers may come first, with a
// status of 1xx (RFC 9110, section 15.2). 101 is final, because another protocol follows it.
func readAnswer(conn io.Reader) (status int, head string, err error) {
	limited := &io.LimitedReader{R: conn, N: maxAnswer}
	for {
		head, err = readHead(limited)
		if err != nil && limited.N == 0 {
			return 0, "", errTooLong
		}
		if err != nil {
			return 0, "", ErrHungUp
		}

		var minorVersion int
		if _, err := fmt.Sscanf(head, "HTTP/1.%d %3d", &minorVersion, &status); err != nil {
			return 0, "", errNotHTTP
		}
		if status/100 != 1 || status == 101 {
			return status, head, nil
		}
	}
}

// readHead reads up to the first empty line. It reads single bytes, because all that follows belongs to the target.
func readHead(conn io.Reader) (string, error) {
	var head []byte
	next := make([]byte, 1)
	for !bytes.HasSuffix(head, []byte("\n\r\n")) && !bytes.HasSuffix(head, []byte("\n\n")) {
		if _, err := io.ReadFull(conn, next); err != nil {
			return "", err
		}
		head = append(head, next[0])
	}
	return string(head), nil
}
