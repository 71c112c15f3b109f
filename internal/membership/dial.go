package membership

// This file opens sessions with other machines, and keeps one open with every voter.

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/formation"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// reconnect has a wide jitter, so that a restarted voter does not get all handshakes at once.
var reconnect = limit.Backoff{First: time.Second, Max: 15 * time.Second, Jitter: 0.75}

// Dial returns the session with a key. If there is none, it tries the endpoints in order.
func (m *Manager) Dial(ctx context.Context, key identity.PublicKey, endpoints []string) (*transport.Session, error) {
	// With endpoints, Hub.Connect below returns an open session too. It first waits for a Hello that is under way.
	if session := m.Hub.ByKey(key); session != nil && len(endpoints) == 0 {
		return session, nil
	}

	var failures []DialFailure
	lastErr := errors.New("its address is unknown")
	for i, address := range endpoints {
		// Give up sooner while other endpoints are left to try.
		timeout := formation.DialTimeout
		if i == len(endpoints)-1 {
			timeout = CallTimeout
		}

		attempt, cancel := context.WithTimeout(ctx, timeout)
		session, err := m.Hub.Connect(attempt, address, key, m.Hello)
		cancel()
		if err == nil {
			m.peers.noteFailures(key, nil)
			m.NoteDialed(session)
			return session, nil
		}
		lastErr = err
		failures = append(failures, DialFailure{Endpoint: address, Err: err})
	}

	if ctx.Err() == nil { // A cancelled attempt says nothing about the network.
		m.peers.noteFailures(key, failures)
	}
	return nil, lastErr
}

// DialFailure is why a connection to an endpoint has failed.
type DialFailure struct {
	Endpoint string
	Err      error
}

func (c *peerCache) noteFailures(key identity.PublicKey, failures []DialFailure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(failures) == 0 {
		delete(c.failures, key)
	} else {
		c.failures[key] = failures
	}
}

// DialFailures returns a failure for each endpoint, if the latest attempt to connect to a key has failed.
func (m *Manager) DialFailures(key identity.PublicKey) []DialFailure {
	m.peers.mu.Lock()
	defer m.peers.mu.Unlock()
	return m.peers.failures[key]
}

// Connect returns a session with a member that is still in this fleet and recovery epoch.
// A machine keeps its key when it moves to another fleet, but its answers then mean nothing here.
// For a member in another fleet, the error is an *OtherFleetError.
func (m *Manager) Connect(ctx context.Context, member fleet.Member) (*transport.Session, error) {
	session, err := m.Dial(ctx, member.Key, m.EndpointsOf(member))
	if err != nil {
		return nil, err
	}
	if m.checkHello(session) == nil {
		return session, nil
	}

	if err := m.Hello(ctx, session); err != nil { // Its last Hello may be out of date.
		return nil, err
	}

	err = m.checkHello(session)
	switch {
	case errors.Is(err, ErrOtherFleet):
		return nil, &OtherFleetError{Session: session}
	case err != nil:
		return nil, err
	}
	return session, nil
}

// OtherFleetError says that Connect has reached a member that is now in another fleet. It wraps ErrOtherFleet.
type OtherFleetError struct {
	Session *transport.Session // stays open, unless the caller closes it
}

func (e *OtherFleetError) Error() string { return ErrOtherFleet.Error() }
func (e *OtherFleetError) Unwrap() error { return ErrOtherFleet }

// connectVoters keeps a session with every voter, so that a new leader reaches this machine at once.
func (r *Replica) connectVoters(ctx context.Context) {
	running := map[identity.PublicKey]context.CancelFunc{}
	for status := range r.manager.Watch(ctx) {
		for key, stop := range running {
			if !r.isVoter(key) {
				stop()
				delete(running, key)
			}
		}

		for _, voter := range status.OtherVoters() {
			if running[voter.Key] == nil {
				ctx, stop := context.WithCancel(ctx)
				running[voter.Key] = stop
				r.tasks.Go(func() { r.stayConnected(ctx, voter.ID) })
			}
		}
	}
}

// stayConnected dials a voter, and dials again with a backoff whenever the session ends, until ctx ends.
func (r *Replica) stayConnected(ctx context.Context, id string) {
	for failures := 1; ; failures++ {
		voter, _ := r.Member(id)
		if session, err := r.manager.Dial(ctx, voter.Key, r.manager.EndpointsOf(voter)); err == nil {
			failures = 1        // Start the backoff again.
			r.manager.Refresh() // Wake the goroutines that watch the Status, because this voter is online now.
			select {
			case <-session.Done():
			case <-ctx.Done():
			}
		}

		if !async.Sleep(ctx, reconnect.Jittered(failures, r.manager.Env.Random())) {
			return
		}
	}
}
