package proxy

import (
	"context"
	"net"
	"sync"
	"time"
)

// loginWaits are the waits after the first, second and later refused logins. The last one repeats.
// A site's directory often locks an account after five wrong logins, and forgets them after half an hour without one.
// So only four logins come before the first wait of an hour.
var loginWaits = []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour}

const (
	// longestTurn limits how long one login holds up the next. A proxy refuses a login quickly. If it is silent for
	// longer, it is probably waiting for a target that is off.
	longestTurn = time.Second
	// acceptedFor is how long an accepted login proves the password. During that time, logins run in parallel.
	acceptedFor = 10 * time.Second
)

// Dialer is like net.Dialer.DialContext.
type Dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// Client connects through a proxy, and keeps a wrong password from locking the site's account.
// All connections of a process must share one Client. It is safe for concurrent use.
//
// Say a machine starts with an expired password, and dials three voters at once. The three logins take turns.
// The proxy refuses the first. The other two, and all dials of the next minute, then fail without a login.
type Client struct {
	proxy Proxy
	dial  Dialer
	turn  chan struct{} // full while a login has its turn

	mu         sync.Mutex
	acceptedAt time.Time
	refusals   int   // since the last accepted login
	refusal    Error // the latest
	retryAt    time.Time
}

// NewClient returns a Client that reaches the proxy with dial. The proxy must be set.
func NewClient(p Proxy, dial Dialer) *Client {
	return &Client{proxy: p, dial: dial, turn: make(chan struct{}, 1)}
}

// Dial returns a connection to target, which is host:port. Only the proxy resolves that host's name, because a site
// with a proxy may have no DNS. Every error is an *Error.
func (c *Client) Dial(ctx context.Context, target string) (net.Conn, error) {
	if refusal := c.cachedRefusal(); refusal != nil {
		return nil, refusal
	}

	conn, err := c.dial(ctx, "tcp", c.proxy.Endpoint)
	if err != nil {
		return nil, &Error{Proxy: c.proxy.Endpoint, Target: target, Err: err}
	}
	if failure := c.logIn(ctx, conn, target); failure != nil {
		conn.Close()
		return nil, failure
	}
	return conn, nil
}

// logIn waits for its turn, asks the proxy for target, and remembers what the answer says about the password.
func (c *Client) logIn(ctx context.Context, conn net.Conn, target string) *Error {
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return &Error{Proxy: c.proxy.Endpoint, Target: target, Reached: true, Err: ctx.Err()}
	}
	endTurn := sync.OnceFunc(func() { <-c.turn })
	defer endTurn()

	// The login that had the turn before may have been refused meanwhile.
	if refusal := c.cachedRefusal(); refusal != nil {
		return refusal
	}
	timer := time.AfterFunc(c.turnLength(), endTurn)
	defer timer.Stop()

	failure := c.proxy.connect(ctx, conn, target)

	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	switch {
	case failure == nil: // Only success proves the password. A proxy may answer 403 before it looks at the login.
		c.acceptedAt = now
		c.refusals = 0
		c.retryAt = time.Time{}
	case c.proxy.password == "": // No login was sent, so no account can be locked. Other targets may need no login.
	case failure.RefusesLogin() && !now.Before(c.retryAt): // Logins that overlapped count as one.
		c.refusal = *failure
		c.refusal.Wait = loginWaits[min(c.refusals, len(loginWaits)-1)]
		c.refusals++
		c.retryAt = now.Add(c.refusal.Wait)
	}
	return failure
}

// cachedRefusal returns the latest refusal of a login while the wait after it lasts, and otherwise nil.
func (c *Client) cachedRefusal() *Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.retryAt) {
		return new(c.refusal)
	}
	return nil
}

// turnLength returns how long the next login must wait for the answer to a login that starts now.
func (c *Client) turnLength() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.refusals > 0: // The password is probably still wrong, so wait for the answer, however slow it is.
		return time.Minute
	case time.Since(c.acceptedAt) < acceptedFor:
		return 0
	}
	return longestTurn
}
