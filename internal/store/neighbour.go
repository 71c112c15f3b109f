package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"
)

// This file downloads a bundle from a neighbour instead of a voter. A neighbour is another member of the fleet, usually
// at the same site. A site is the machines that share one link to the voters, so the download spares that link.
//
// A neighbour is not trusted to be honest or fast. Each chunk is checked against the file's index, which is the list of
// the chunks and their hashes. The index, or its digest, comes from a voter.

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

// Neighbour is a source for one download.
type Neighbour struct {
	// Ask requests a part. The other machine answers with Serve.
	Ask func(ctx context.Context, part Part) ([]byte, error)
	// IndexDigest is the SHA-256 of the file's index, as a voter has computed it. If it is empty, a voter must send
	// the index itself.
	IndexDigest string
	// Compare ends the download if a voter is twice as fast. The comparison costs a little traffic from that voter.
	Compare bool
}

// IndexDigest returns the SHA-256 of f's list of chunks, or "" if the store lacks f.
func (s *Shared) IndexDigest(f File) string {
	chunks, err := s.Serve(Part{File: f}) // A Part without a size stands for the index.
	if err != nil {
		return ""
	}
	return Identify(chunks).Digest
}

// FetchFromNeighbour makes sure that the store has f, and asks only n for the content.
// After an error, the verified chunks stay on disk for the next download.
func (s *Shared) FetchFromNeighbour(ctx context.Context, f File, n Neighbour) error {
	ask := s.askNeighbour(n)
	owner := s.ownerOf(f)
	return s.downloadWith(ctx, owner, f, verifyInUse, func() error {
		chunks, err := s.trustedIndex(ctx, f, n.IndexDigest, ask)
		if err == nil {
			err = s.downloadChunks(ctx, owner, f, chunks, ask)
		}
		if errors.Is(err, errMismatch) {
			return fmt.Errorf("%w: it sent wrong data", ErrNeighbour)
		}
		return err
	})
}

// askNeighbour returns the function that one download uses to ask n. It is safe for concurrent use.
func (s *Shared) askNeighbour(n Neighbour) askSource {
	if n.Compare {
		return s.withSpeedComparison(n.withTimeout())
	}
	return n.withTimeout()
}

// trustedIndex returns a list of f's chunks that a voter vouches for. If a voter has named the list's digest, the list
// comes from the neighbour, and so need not cross the site's link. Otherwise a voter sends it.
func (s *Shared) trustedIndex(ctx context.Context, f File, digest string, ask askSource) (chunks []byte, err error) {
	if digest == "" {
		var noPreferredSources []string
		err = s.trySources(noPreferredSources, func(source string) (err error) {
			chunks, err = s.ask(ctx, source, Part{File: f})
			return err
		})
		return chunks, err
	}

	chunks, err = ask(ctx, Part{File: f})
	if err == nil && Identify(chunks).Digest != digest {
		return nil, errMismatch
	}
	return chunks, err
}

// withTimeout returns an Ask that gives up on a slow neighbour, and whose errors wrap ErrNeighbour.
func (n Neighbour) withTimeout() askSource {
	var mu sync.Mutex
	timeout := neighbourTimeout

	return func(ctx context.Context, part Part) ([]byte, error) {
		mu.Lock()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		mu.Unlock()
		defer cancel()

		asked := time.Now()
		data, err := n.Ask(ctx, part)
		if err != nil {
			// Do not wrap err. A caller would mistake the neighbour's refusal for a refusal by this machine.
			return nil, fmt.Errorf("%w: %v", ErrNeighbour, err)
		}

		// The timeout is a budget: waiting uses it up, and each byte that arrives earns some of it back.
		earned := time.Duration(len(data)) * time.Second / minNeighbourSpeed
		mu.Lock()
		defer mu.Unlock()
		timeout = min(timeout-time.Since(asked)+earned, neighbourTimeout)
		return data, nil
	}
}

// withSpeedComparison wraps ask, so that it gives up on the neighbour if a voter is twice as fast.
// Learners should apply a push before the voters do, but the voters do not wait for every slow download. Without the
// comparison, a hacked neighbour could send slowly, so that the voters get the push before the learners of its site.
func (s *Shared) withSpeedComparison(ask askSource) askSource {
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

// testVoterSpeed downloads a few parts of sample.File from a voter.
// It reports whether that reaches speed, in bytes per second.
// The parts begin small, and the first late part ends the test. So the test costs a slow link only a few bytes.
func (s *Shared) testVoterSpeed(ctx context.Context, sample Part, speed float64) bool {
	const roundTrip = 300 * time.Millisecond

	voters := s.cfg.Sources()
	if len(voters) == 0 {
		return false
	}

	due := time.Now() // when the parts so far would have arrived at exactly that speed
	for size := int64(PartSize / 16); size <= PartSize; size *= 4 {
		part := Part{File: sample.File, Size: min(size, sample.File.Size), OfPiece: sample.OfPiece}
		due = due.Add(time.Duration(float64(part.Size) / speed * float64(time.Second)))

		// Each part may be late by one round trip, because the delay of a request outweighs a small part's transfer.
		ctx, cancel := context.WithDeadline(ctx, due.Add(roundTrip))
		_, err := s.ask(ctx, voters[0], part)
		cancel()
		if err != nil {
			return false
		}
	}
	return time.Now().Before(due) // All parts together get no such allowance: the voter must have caught up.
}
