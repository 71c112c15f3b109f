package membership

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
	"pace-node/internal/util/version"
)

// Each node introduces itself on a session with a Hello, which names its fleet and that fleet's latest recovery.
// Two machines work together only if they name the same fleet and recovery.

// CallTimeout limits a short request to another machine.
const CallTimeout = 10 * time.Second

// Reasons why a request cannot be sent to a member.
var (
	ErrOffline    = errors.New("it is offline")
	ErrCloned     = errors.New("two running machines use its key")
	ErrOtherFleet = errors.New("that machine is now in another fleet")
	errOtherEpoch = errors.New("that machine follows another recovery of this fleet; see pacectl status")
)

// reconnect has a wide jitter, so that a restarted voter does not get all handshakes at once.
var reconnect = limit.Backoff{First: time.Second, Max: 15 * time.Second, Jitter: 0.75}

// IsMember reports whether the fleet's state holds the key.
func (m *Manager) IsMember(key identity.PublicKey) bool {
	_, ok := m.View().ByKey(key)
	return ok
}

// Online reports whether a member is this machine, or has a session with it.
// For the leader, a learner must also be following it; see followers.go.
func (m *Manager) Online(member fleet.Member) bool {
	session := m.Hub.ByKey(member.Key)
	return member.ID == m.Env.ID || (session != nil && !m.isNotFollowing(session))
}

// Follows reports whether another member is online, and its last Hello named this fleet and recovery.
func (m *Manager) Follows(member fleet.Member) bool {
	s := m.Hub.ByKey(member.Key)
	return s != nil && m.checkHello(s) == nil
}

// VoterSessions returns the open sessions with other voters.
func (m *Manager) VoterSessions() (sessions []*transport.Session) {
	for _, voter := range m.Status().OtherVoters() {
		if session := m.Hub.ByKey(voter.Key); session != nil {
			sessions = append(sessions, session)
		}
	}
	return sessions
}

// Session returns the open session with another member, or ErrOffline or ErrCloned.
func (m *Manager) Session(id string) (*transport.Session, error) {
	member, _ := m.View().Member(id)
	session := m.Hub.ByKey(member.Key)
	if session == nil || m.isNotFollowing(session) {
		return nil, ErrOffline
	}
	if session.Duplicate() {
		return nil, ErrCloned
	}
	return session, nil
}

// Clones returns the ids of the members whose key several running machines use.
func (m *Manager) Clones() map[string]bool {
	view := m.View()
	ids := map[string]bool{}
	for _, pair := range m.Hub.Duplicates() {
		if member, ok := view.ByKey(pair[0].Peer()); ok {
			ids[member.ID] = true
		}
	}
	return ids
}

// CallJSON sends request as JSON and decodes the reply, within CallTimeout. A refusal is a *wire.Error.
func CallJSON[Reply any](ctx context.Context, s *transport.Session, method wire.Method, request any) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()

	var reply Reply
	payload, err := json.Marshal(request)
	if err != nil {
		return reply, err
	}
	payload, err = transport.Call(ctx, s, method, payload)
	if err != nil {
		return reply, err
	}
	return wire.DecodeDocument[Reply](payload)
}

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

// Connect returns a session with a member that is still in this fleet and recovery epoch.
// A machine keeps its key when it moves to another fleet, but its answers then mean nothing here.
// For a member in another fleet or recovery, Connect returns an error together with the open session.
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
	return session, m.checkHello(session)
}

// checkHello returns an error unless the session's last Hello named this fleet and recovery epoch.
func (m *Manager) checkHello(session *transport.Session) error {
	status := m.Status()
	hello := session.Hello()
	switch {
	case hello.FleetID != status.FleetID:
		return ErrOtherFleet
	case !status.SameRecovery(hello):
		return errOtherEpoch
	}
	return nil
}

// Hello introduces this machine on a session, and stores the answer with the session.
func (m *Manager) Hello(ctx context.Context, session *transport.Session) error {
	// A refusal is about this replica's fleet, even if the machine changes fleets meanwhile.
	replica := m.Status().Replica
	sent := time.Now()

	hello, err := CallJSON[wire.Hello](ctx, session, wire.MethodHello, m.OwnHello(session.Peer()))
	if err == nil {
		m.NoteHello(session, hello, sent)
	} else if replica.isVoter(session.Peer()) {
		replica.noteRefusal(err) // A voter's refusal may carry an order to merge into another fleet.
	}
	return err
}

// OwnHello returns the Hello for the machine whose key is to. Only a member learns the revision of the fleet's state.
func (m *Manager) OwnHello(to identity.PublicKey) wire.Hello {
	status := m.Status()
	hello := wire.Hello{
		ID:        m.Env.ID,
		Name:      status.Name,
		Endpoints: status.Endpoints,
		FleetID:   status.FleetID,
		Epoch:     status.Replica.Epoch(),
		Platform:  version.Platform(),
		Version:   version.Version,
		Wire:      []int{wire.ProtocolVersion},
		Format:    fleet.Format,
		ClockMS:   time.Now().UnixMilli(),
		Instance:  m.instance,
	}
	if status.Mode == formation.Pending {
		// The open consensus port belongs to this machine's fleet of one, and closes when the machine joins.
		// So announce the configured port, and not the open one.
		hello.Endpoints = m.address.endpoints("")
	}
	if status.InFleet() {
		hello.Recovery = status.Replica.RecoveryID()
		hello.Confirmation = status.ConfirmationDigest() // of an operator's signed order to follow a recovery
		hello.Proof = status.Proof()                     // shows that this machine knows the fleet's secret
		hello.Votes = status.Mode == formation.Voter
		hello.NotMyVoter = !status.Replica.isVoter(to)
		hello.PinDisagrees = !hello.NotMyVoter && m.PinDisagrees()
	}
	if m.IsMember(to) {
		hello.Revision = status.Fleet.Revision()
	}
	return hello
}

// NoteHello stores another machine's introduction. sent is when the exchange began.
func (m *Manager) NoteHello(s *transport.Session, hello wire.Hello, sent time.Time) {
	s.SetHello(hello, sent)
	m.greeted(s) // a callback that tells the rest of the node

	status := m.Status()
	if hello.FleetID != status.FleetID || !m.IsMember(s.Peer()) {
		return
	}
	m.peers.noteStaleEpoch(s.Peer(), !status.SameRecovery(hello))
	// A member with a higher epoch may have recovered the fleet, or may lie. So only remember its claim.
	// The administrator decides whether to follow that member.
	if hello.Epoch > status.Replica.Epoch() {
		m.NoteClaim(VoterClaim{Key: s.Peer(), Endpoint: cmp.Or(hello.Endpoints.Fleet, s.Dialed()), Epoch: hello.Epoch})
	}
}

// FetchSummary asks the machine at endpoint for a signed description of its fleet. want is the required key, or nil.
// origin says how the caller has found endpoint, and is only copied into the result.
func (m *Manager) FetchSummary(ctx context.Context, endpoint string, want *identity.PublicKey,
	origin formation.Origin) (formation.Fleet, error) {
	ctx, cancel := context.WithTimeout(ctx, formation.DialTimeout)
	defer cancel()

	s, err := m.Hub.Dial(ctx, endpoint, want)
	if err != nil {
		return formation.Fleet{}, err
	}
	defer s.Close(nil)
	return m.SummaryOf(ctx, s, origin)
}

// SummaryOf asks the other end of an open session for a signed description of its fleet, and verifies the answer.
// A machine answers only once per session.
func (m *Manager) SummaryOf(ctx context.Context, s *transport.Session,
	origin formation.Origin) (formation.Fleet, error) {
	var nonce [32]byte
	m.Env.Entropy(nonce[:])
	request := wire.FleetSummaryRequest{Nonce: nonce}
	reply, err := transport.Call(ctx, s, wire.MethodFleetSummary, request.Append(nil))
	if err != nil {
		return formation.Fleet{}, err
	}

	answer, err := wire.DecodeFleetSummaryAnswer(reply)
	if err != nil {
		return formation.Fleet{}, fmt.Errorf("invalid fleet summary: %w", err)
	}
	if !identity.Verify(s.Peer(), wire.FleetSummaryMessage(nonce, answer.Raw, s.Peer()), answer.Signature) {
		return formation.Fleet{}, errors.New("the fleet summary is not signed with the connection's key")
	}

	other := formation.FleetOf(&answer.Summary, s.Peer(), origin, s.RemoteAddr())
	// If the sender is a member here but describes another fleet, that is evidence that this fleet has split.
	other.Evidence = m.Status().SplitEvidence(other.Sender, s.Peer())
	// With a second signature, the sender vouches that it founded its fleet, or joined it by --fleet-id or an invite.
	// A merge into that fleet requires this.
	if answer.Vouch != nil {
		other.Vouched = identity.Verify(s.Peer(), wire.VouchMessage(nonce, answer.Raw, s.Peer()), *answer.Vouch)
	}
	return other, nil
}

// closeSessions closes the sessions with members, and with other machines that know the fleet's secret.
// It runs during a change of fleet, while the Status still describes the old fleet.
// The sessions must end, because this machine has named its old fleet or recovery on them.
func (m *Manager) closeSessions() {
	for _, session := range m.Hub.Sessions() {
		if m.IsMember(session.Peer()) || m.KnowsFleetSecret(session) {
			session.Close(nil)
		}
	}
}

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
