package recovery

// This file spreads confirmations. Say the voters are lost, and the operator recovers the fleet on birch. The operator
// then signs a confirmation, which tells all machines to follow birch's key. A machine that accepts the confirmation
// saves it, and saves that key as its VoterToFollow.
//
// Two nodes introduce themselves on a session with a Hello, which names the confirmation that its sender has saved. If
// that differs from the receiver's own, it is an offer, and the receiver fetches it over the same session. So it does
// not matter which of the two has dialed.
//
// Only members and former members know the fleet's secret.
// A machine's RecoveryInfo is its answer to the question whom it follows, and includes its confirmation.

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership"
	"pace-node/internal/membership/leader"
	"pace-node/internal/membership/succession"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
)

const (
	// parallelCalls is how many machines this one greets or asks at once.
	parallelCalls = 64
	// maxFetches is how many confirmations are fetched at once. Each comes with a signer list of up to 2 MiB.
	maxFetches = 4
	// maxHints limits the addresses that this machine takes from one answer.
	maxHints = 4
	// offerPause is the pause between two rounds of looking for former voters, or of retrying fetches.
	offerPause = 30 * time.Second
)

// Signers is what a Service needs from package signers.
type Signers interface {
	// Trusted first applies this machine's own signer list and then these versions, as far as it accepts them.
	// It returns the keys that this machine then trusts, and the serial at which each former signer was removed.
	Trusted(ctx context.Context, fleetID string, versions []string) ([]signed.Key, map[string]int64, error)
	// Accepted returns those of the versions that this machine has accepted.
	Accepted(fleetID string, versions []string) []string
}

// confirmation is a signed document that has been read. Nobody has checked yet whether its signer is trusted.
type confirmation struct {
	signed.Confirmation
	document string
	voter    identity.PublicKey
}

func readConfirmation(document string) (c confirmation, err error) {
	c.document = document
	if c.Confirmation, err = signed.ReadConfirmation(document); err != nil {
		return confirmation{}, err
	}
	c.voter, err = identity.ParsePublicKey(c.Key)
	return c, err
}

// Service accepts, shows and obeys confirmations. It is safe for concurrent use.
type Service struct {
	manager *membership.Manager
	leader  *leader.Service
	signers Signers

	problem atomic.Pointer[string] // why this machine refused the latest offer, or has not followed yet

	mu sync.Mutex
	// offers has the sessions whose Hello needs an action. A session's signal fires when another Hello arrives on it.
	offers  map[*transport.Session]async.Signal
	fresh   []*transport.Session // the sessions in offers that no goroutine handles yet
	offered async.Signal         // fires when a session is added to fresh

	sources async.KeyedLock[netip.Addr] // held during a fetch from that address
	fetches chan struct{}               // has an element for each running fetch
}

// New returns a Service that does nothing until Loop is called.
func New(m *membership.Manager, leaderService *leader.Service, signers Signers) *Service {
	s := &Service{
		manager: m,
		leader:  leaderService,
		signers: signers,
		offers:  map[*transport.Session]async.Signal{},
		offered: make(async.Signal, 1),
		fetches: make(chan struct{}, maxFetches),
	}
	s.noteProblem(nil)
	return s
}

// Loop works until ctx ends.
func (s *Service) Loop(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { s.fetchOffers(ctx) })
	tasks.Go(func() { s.reconsiderOffers(ctx) })
	tasks.Go(func() { s.showChanges(ctx) })
	tasks.Go(func() { s.offerToFormerVoters(ctx) })
	s.followLoop(ctx)
	tasks.Wait()
}

func (s *Service) noteProblem(err error) {
	var reason string
	if err != nil {
		reason = api.ClipReason(api.ReasonOf(err))
	}
	s.problem.Store(&reason)
}

// Greeted is called after each Hello. It never blocks.
func (s *Service) Greeted(session *transport.Session) {
	if !s.offersAnother(session) && !s.isFormerVoter(session) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if again, handled := s.offers[session]; handled {
		again.Send()
		return
	}
	s.offers[session] = make(async.Signal, 1)
	s.fresh = append(s.fresh, session)
	s.offered.Send()
}

// offersAnother reports whether the peer has a confirmation that is not this machine's. It may be an older one.
// Only machines that know the fleet's secret count, so a stolen signing key is of no use without a member's disk.
func (s *Service) offersAnother(session *transport.Session) bool {
	hello := session.Hello()
	if hello.Confirmation == "" || hello.Confirmation == s.manager.Status().ConfirmationDigest() {
		return false
	}
	return s.manager.KnowsFleetSecret(session)
}

// isFormerVoter reports whether this machine leads, and the peer is a non-member that still acts as a voter of this
// fleet. The peer's state does not come from the same recovery as this machine's state. For example, cedar joined and
// became a voter after a backup, and this machine was then restored from that backup.
//
// The caller must save the peer's address, because the fleet's state lacks it, and a non-member's session soon ends.
func (s *Service) isFormerVoter(session *transport.Session) bool {
	status := s.manager.Status()
	hello := session.Hello()
	if !status.Leads() || !hello.Votes || status.SameRecovery(hello) {
		return false
	}
	return !s.manager.IsMember(session.Peer()) && s.manager.KnowsFleetSecret(session)
}

// fetchOffers fetches the confirmations that other machines have named. Each session has its own goroutine, so that a
// machine that never answers holds up no other.
func (s *Service) fetchOffers(ctx context.Context) {
	var handlers sync.WaitGroup
	defer handlers.Wait()

	for s.offered.Wait(ctx, nil) {
		s.mu.Lock()
		for _, session := range s.fresh {
			again := s.offers[session]
			handlers.Go(func() { s.handleOffers(ctx, session, again) })
		}
		s.fresh = nil
		s.mu.Unlock()
	}
}

// handleOffers acts on a session's Hello, and on each that arrives meanwhile.
// It retries after a transient failure, such as a full disk, because a session may never carry another Hello.
func (s *Service) handleOffers(ctx context.Context, session *transport.Session, again async.Signal) {
	for {
		if hello := session.Hello(); s.isFormerVoter(session) {
			s.manager.AddFormerAddresses([]string{hello.Endpoints.Fleet})
		}

		transient := s.fetchOffer(ctx, session)
		mustRetry := transient && session.Err() == nil
		if !mustRetry && s.closeOffer(session) {
			return
		}
		if !again.Wait(ctx, time.After(offerPause)) {
			return
		}
	}
}

// closeOffer removes a session from s.offers, and reports whether it did. It keeps the session if another Hello has
// arrived meanwhile.
func (s *Service) closeOffer(session *transport.Session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.offers[session]) > 0 {
		return false
	}
	delete(s.offers, session)
	return true
}

// fetchOffer fetches the confirmation that the session's Hello has named, and saves it if it is acceptable.
// It reports whether it has failed in a way that a retry may fix.
func (s *Service) fetchOffer(ctx context.Context, session *transport.Session) (transient bool) {
	// Whoever knows the fleet's secret can use any number of keys. So each address gets only one of the maxFetches.
	unlock, err := s.sources.Take(ctx, limit.Source(session.RemoteAddr().Addr()))
	if err != nil {
		return false
	}
	defer unlock()
	s.fetches <- struct{}{}
	defer func() { <-s.fetches }()

	if !s.offersAnother(session) { // An earlier fetch may have brought the same one.
		return false
	}
	info, err := s.askRecoveryInfo(ctx, session, wire.RecoveryInfoRequest{Signers: true})
	if err != nil {
		return true
	}

	// The sender may be the confirmed voter, so the address that has just worked is the best hint.
	hints := append([]string{session.Dialed()}, info.Endpoints...)
	if err = s.accept(ctx, info.Confirmation, info.Signers, hints); err == nil {
		return false
	}

	s.noteProblem(err)
	s.manager.Env.Log.Debug("Ignoring a confirmation", "event", "confirmation-refused",
		"from", session.Peer().String(), "reason", display.Sentence(err.Error()))
	_, final := errors.AsType[refusedError](err)
	return !final
}

// reconsiderOffers looks at all offers again when this machine gets another signer list, or its restore ends.
//
// Say the restored voter dogwood refuses bob's confirmation, because it does not trust bob yet. It trusts him after the
// resume, but the session may never carry another Hello. dogwood would keep its older confirmation.
func (s *Service) reconsiderOffers(ctx context.Context) {
	last := s.manager.Status()
	for status := range s.manager.Watch(ctx) {
		if status.RestoredAt != last.RestoredAt || !slices.Equal(status.Fleet.Signers(), last.Fleet.Signers()) {
			for _, session := range s.sessionsWithFleetSecret() {
				s.Greeted(session)
			}
		}
		last = status
	}
}

// refusedError says that the confirmation is unacceptable with the keys that this machine trusts now, so a retry cannot
// help. Other errors come from this machine, such as a full disk, or a failure of the privileged process that keeps
// the trusted keys.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

func (s *Service) askRecoveryInfo(ctx context.Context, session *transport.Session,
	request wire.RecoveryInfoRequest) (wire.RecoveryInfo, error) {
	request.Proof = s.manager.Status().Proof()
	return membership.CallJSON[wire.RecoveryInfo](ctx, session, wire.MethodRecoveryInfo, request)
}

// accept saves another machine's confirmation if package succession agrees, and sets VoterToFollow to its key.
func (s *Service) accept(ctx context.Context, document string, signers, hints []string) error {
	offered, err := readConfirmation(document)
	if err != nil {
		return refusedError{err}
	}

	// The signer list goes first. While this machine was off, the signer may have been added or removed.
	status := s.manager.Status()
	fleetID := status.FleetID
	trust, err := s.trust(ctx, fleetID, signers)
	if err != nil {
		return err
	}

	// Save, and later pass on, only the versions of the signer list that this machine has accepted. A hacked sender
	// could otherwise fill this machine's formation.json with a list of its own.
	return s.save(offered, s.signers.Accepted(fleetID, signers), hints, func(saved signed.Confirmation) error {
		if err := trust.Accept(fleetID, offered.Confirmation, saved); err != nil {
			return err
		}
		if status.RestoredAt != 0 {
			return succession.CheckAfterRestore(offered.Confirmation, status.RestoredAt, time.Now())
		}
		return nil
	})
}

// save stores a confirmation, unless allow refuses to replace the saved one.
// hints are addresses at which the confirmed voter may be. There may be none.
func (s *Service) save(c confirmation, signers, hints []string, allow func(saved signed.Confirmation) error) error {
	err := s.manager.SaveSuccession(func(record *statedir.Succession) error {
		if status := s.manager.Status(); !status.InFleet() || status.FleetID != c.Fleet {
			return refusedError{errors.New("the confirmation is for another fleet")}
		}
		saved, _ := signed.ReadConfirmation(record.Confirmation) // It is zero if none is saved.
		if err := allow(saved); err != nil {
			return refusedError{err}
		}

		record.Confirmation = c.document
		record.Signers = signers
		record.VoterToFollow = &statedir.VoterToFollow{Key: c.voter, Confirmed: true, Endpoints: validHints(hints)}
		return nil
	})
	if err != nil {
		return err
	}

	s.noteProblem(nil)
	s.manager.Env.Log.Warn("An operator has confirmed which voter this machine follows",
		"event", "confirmation-accepted",
		"key", c.Key, "signer", c.Signer, "serial", c.Serial)
	return nil
}

func (s *Service) trust(ctx context.Context, fleetID string, signers []string) (succession.Trust, error) {
	keys, removed, err := s.signers.Trusted(ctx, fleetID, signers)
	return succession.Trust{Keys: keys, Removed: removed}, err
}

func validHints(endpoints []string) (valid []string) {
	for _, endpoint := range endpoints {
		isNew := wire.ValidEndpoint(endpoint) && !slices.Contains(valid, endpoint)
		if isNew && len(valid) < maxHints {
			valid = append(valid, endpoint)
		}
	}
	return valid
}

// RecoveryInfo tells a member or former member whom this machine follows.
func (s *Service) RecoveryInfo(from identity.PublicKey, request wire.RecoveryInfoRequest) (wire.RecoveryInfo, error) {
	status := s.manager.Status()
	if !status.Proves(from, request.Proof) {
		return wire.RecoveryInfo{}, api.Refuse("only machines of this fleet may ask whom it follows", "")
	}

	info := wire.RecoveryInfo{
		Confirmation: status.Confirmation,
		Problem:      *s.problem.Load(),
		HasLeader:    status.HasLeader(),
		Revision:     status.Fleet.Revision(),
	}
	for _, voter := range status.OtherVoters() {
		info.VoterEndpoints = append(info.VoterEndpoints, voter.Endpoints.Fleet)
	}

	// A learner that is on its way to another voter must not send anybody to its old leader.
	settled := status.Mode == formation.Voter || status.VoterToFollow == nil
	if info.HasLeader && settled {
		info.LeaderKey = status.Leader.Key.String()
		info.LeaderEndpoint = status.Leader.Endpoint
	}

	if confirmed, err := readConfirmation(status.Confirmation); err == nil {
		info.Endpoints = validHints(s.endpointsOf(confirmed.voter))
	}
	if request.Signers {
		// There are two copies of the signer list: one came with the confirmation, and one is in the fleet's state.
		// A change of the signers normally appends a version, so take the longer copy as the newer one.
		info.Signers = status.Signers
		if own := status.Fleet.Signers(); len(own) > len(info.Signers) {
			info.Signers = own
		}
	}
	return info, nil
}

// showChanges greets all connected members and former members again, whenever this machine has saved another
// confirmation.
func (s *Service) showChanges(ctx context.Context) {
	shown := s.manager.Status().Confirmation
	for status := range s.manager.Watch(ctx) {
		if status.Confirmation == shown {
			continue
		}
		shown = status.Confirmation

		async.Parallel(s.sessionsWithFleetSecret(), parallelCalls, func(_ int, session *transport.Session) {
			if session.Hello().Confirmation != status.ConfirmationDigest() {
				_ = s.manager.Hello(ctx, session) // If the session is dead, the next one starts with a Hello.
			}
		})
	}
}

// sessionsWithFleetSecret returns the open sessions with machines that know the fleet's secret.
// A new member's last Hello may be from before its approval, and then has no proof.
func (s *Service) sessionsWithFleetSecret() []*transport.Session {
	return slices.DeleteFunc(s.manager.Hub.Sessions(), func(session *transport.Session) bool {
		isMember := session.HasHello() && s.manager.IsMember(session.Peer())
		return !isMember && !s.manager.KnowsFleetSecret(session)
	})
}

// offerToFormerVoters keeps greeting whoever answers where the voters were before the recovery, so that they see the
// confirmation. Say the old voter alder comes back, and leads by itself. alder dials nobody, so it would never hear of
// the recovery, and it would keep the machines that find it first.
//
// The leader dials its absent members anyway. But alder may not be a member: it may be revoked, or newer than the
// backup.
func (s *Service) offerToFormerVoters(ctx context.Context) {
	hasOffer := func(status *membership.Status) bool { return status.Leads() && status.Confirmation != "" }
	for {
		if _, err := s.manager.Wait(ctx, hasOffer); err != nil {
			return
		}
		s.greetFormerVoters(ctx)
		async.Sleep(ctx, offerPause)
	}
}

func (s *Service) greetFormerVoters(ctx context.Context) {
	status := s.manager.Status()
	// Skip the addresses of the members that already follow this machine.
	endpoints := slices.Clone(status.FormerAddresses)
	for member := range status.Fleet.Members() {
		if at := slices.Index(endpoints, member.Endpoints.Fleet); at >= 0 && s.manager.Follows(member) {
			endpoints = slices.Delete(endpoints, at, at+1)
		}
	}

	async.Parallel(endpoints, parallelCalls, func(_ int, endpoint string) {
		found, err := s.manager.FetchSummary(ctx, endpoint, nil, formation.OriginRemembered) // nil accepts any key
		if err != nil || found.SenderKey == status.Key {
			return
		}
		if found.FleetID == status.FleetID {
			// Visit connects and exchanges a Hello. It also limits the sessions that stay open with non-members.
			s.manager.Visit(ctx, found.SenderKey, endpoint)
		}
	})
}
