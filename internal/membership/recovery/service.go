package recovery

// This file has the Service, which runs the background work for confirmations.

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/membership"
	"pace-node/internal/membership/leader"
	"pace-node/internal/util/async"
)

const (
	// parallelCalls is how many machines this one greets or asks at once.
	parallelCalls = 64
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

// Service accepts, shows and obeys confirmations. It is safe for concurrent use.
type Service struct {
	manager *membership.Manager
	leader  *leader.Service
	signers Signers

	problem atomic.Pointer[string] // why this machine refused the latest offer, or has not followed yet

	offers  *offerQueue
	sources async.KeyedLock[netip.Addr] // held during a fetch from that address
	fetches chan struct{}               // has an element for each running fetch
}

// New returns a Service that does nothing until Loop is called.
func New(m *membership.Manager, leaderService *leader.Service, signers Signers) *Service {
	s := &Service{
		manager: m,
		leader:  leaderService,
		signers: signers,
		offers:  newOfferQueue(),
		fetches: make(chan struct{}, maxFetches),
	}
	s.clearProblem()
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

// noteProblem keeps the reason of err, which RecoveryInfo reports to other machines.
func (s *Service) noteProblem(err error) {
	reason := api.ClipReason(api.ReasonOf(err))
	s.problem.Store(&reason)
}

func (s *Service) clearProblem() { s.problem.Store(new(string)) }
