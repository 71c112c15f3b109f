package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/util/async"
)

// This file downloads a bundle from a neighbour instead of a voter. A neighbour is another member of the fleet, usually
// behind the same link to the voters, so the download spares that link.
//
// A neighbour is not trusted to be honest or fast. Each piece is verified, and a timeout ends a slow download.

const (
	// neighbourTimeout is the longest wait for a neighbour's answer.
	neighbourTimeout = 5 * time.Second
	// minNeighbourSpeed is in bytes per second. A neighbour that stays slower runs into the timeout; see withTimeout.
	minNeighbourSpeed = 50_000
	// compareAfter is the time over which a neighbour's speed is measured, before it is compared with a voter's.
	compareAfter = 2 * time.Second
)

// ErrNeighbour marks a download that failed because of the neighbour, and not because of this machine.
var ErrNeighbour = errors.New("the neighbour did not deliver the bundle")

// Neighbour returns the source for one download from a neighbour.
// With compare, the download ends if a voter is twice as fast. The comparison costs a little traffic from that voter.
func (s *Store) Neighbour(ask Ask, compare bool) Source {
	if compare {
		return Source{neighbour: s.withSpeedComparison(withTimeout(ask))}
	}
	return Source{neighbour: withTimeout(ask)}
}

// withTimeout returns an Ask that gives up on a slow neighbour, and whose errors wrap ErrNeighbour.
func withTimeout(ask Ask) Ask {
	var mu sync.Mutex
	timeout := neighbourTimeout
	var lastAnswer time.Time

	return func(ctx context.Context, part Part) ([]byte, error) {
		mu.Lock()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		mu.Unlock()
		defer cancel()

		asked := time.Now()
		data, err := ask(ctx, part)
		if err != nil {
			// Do not wrap err. A caller would mistake the neighbour's refusal for a refusal by this machine.
			return nil, fmt.Errorf("%w: %v", ErrNeighbour, err)
		}

		// The timeout is a budget: waiting uses it up, and each byte that arrives earns some of it back.
		// Time in which several requests have waited counts once.
		mu.Lock()
		defer mu.Unlock()
		waited := min(time.Since(asked), time.Since(lastAnswer))
		earned := time.Duration(len(data)) * time.Second / minNeighbourSpeed
		timeout = min(timeout-waited+earned, neighbourTimeout)
		lastAnswer = time.Now()
		return data, nil
	}
}

// withSpeedComparison wraps ask, so that it gives up on the neighbour if a voter is twice as fast.
// Learners should apply a push before the voters do, but the voters do not wait for every slow download. Without the
// comparison, a hacked neighbour could send slowly, so that the voters get the push before the learners of its site.
func (s *Store) withSpeedComparison(ask Ask) Ask {
	meter := &speedMeter{since: time.Now(), compareBelow: math.Inf(1)}
	return func(ctx context.Context, part Part) ([]byte, error) {
		if speed, isDue := meter.takeComparison(); isDue {
			if s.testVoterSpeed(ctx, part, 2*speed) {
				return nil, fmt.Errorf("%w: a voter is far faster", ErrNeighbour)
			}
			meter.restart()
		}

		data, err := ask(ctx, part)
		meter.add(len(data))
		return data, err
	}
}

// speedMeter measures a neighbour's speed, and says when to compare it with a voter's. It is safe for concurrent use.
type speedMeter struct {
	mu       sync.Mutex
	since    time.Time
	received int // bytes since then
	// compareBelow is the speed below which a comparison is due. It starts infinite, so that one always happens.
	compareBelow float64
}

func (m *speedMeter) add(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.received += bytes
}

// restart begins a new measurement. The time of a comparison must not count against the neighbour.
func (m *speedMeter) restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.since = time.Now()
	m.received = 0
}

// takeComparison ends a measurement that has lasted for compareAfter, and returns its result in bytes per second.
// isDue means that the caller must compare that speed with a voter's.
func (m *speedMeter) takeComparison() (speed float64, isDue bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	took := time.Since(m.since)
	if took < compareAfter {
		return 0, false
	}

	// Count at least minNeighbourSpeed, because the timeout deals with a slower neighbour. A speed near 0 would give
	// the voter almost unlimited time in testVoterSpeed.
	speed = max(float64(m.received)/took.Seconds(), minNeighbourSpeed)
	m.since = time.Now()
	m.received = 0
	if speed >= m.compareBelow {
		return speed, false
	}
	m.compareBelow = speed / 2 // Compare again only if the neighbour slows to half of this speed.
	return speed, true
}

// testVoterSpeed downloads the sample's piece from a voter a few times.
// It reports whether that reaches speed, in bytes per second.
// The steps begin small, and the first late step ends the test. So the test costs a slow link only a few bytes.
func (s *Store) testVoterSpeed(ctx context.Context, sample Part, speed float64) bool {
	const roundTrip = 300 * time.Millisecond

	voters := s.voters()
	if len(voters) == 0 {
		return false
	}
	ask := s.cfg.AskVoter(voters[0])

	due := time.Now() // when the steps so far would have arrived at exactly that speed
	for size := int64(PartSize / 16); size <= PartSize; size *= 4 {
		part := Part{Piece: sample.Piece, Size: min(size, int64(sample.Piece.Size)), Compress: sample.Compress}
		requests := min(size/part.Size, MaxInFlight)
		due = due.Add(time.Duration(float64(requests*part.Size) / speed * float64(time.Second)))

		// Each step may be late by one round trip, because the delay of a request outweighs a small part's transfer.
		ctx, cancel := context.WithDeadline(ctx, due.Add(roundTrip))
		var failed atomic.Bool
		async.Parallel(make([]struct{}, requests), MaxInFlight, func(int, struct{}) {
			if _, err := ask(ctx, part); err != nil {
				failed.Store(true)
			}
		})
		cancel()
		if failed.Load() {
			return false
		}
	}
	return time.Now().Before(due) // All steps together get no such allowance: the voter must have caught up.
}
