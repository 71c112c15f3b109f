package async

import (
	"context"
	"errors"
	"sync"
	"time"

	"pace-node/internal/util/limit"
)

var majorityBackoff = limit.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}

// Majority calls do for all voters at once. It retries a failed call after a backoff, up to tries calls for each voter.
// When do has succeeded for more than half of the voters, Majority cancels the other calls, waits for them to end, and
// returns nil. Otherwise it returns the last failure.
func Majority[Voter any](ctx context.Context, voters []Voter, tries int, do func(context.Context, Voter) error) error {
	var calls sync.WaitGroup
	defer calls.Wait() // This runs after the deferred cancel below, which ends the remaining calls.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan error, len(voters))
	for _, voter := range voters {
		calls.Go(func() {
			err := do(ctx, voter)
			for tried := 1; err != nil && tried < tries; tried++ {
				if !Sleep(ctx, majorityBackoff.Delay(tried)) {
					break
				}
				err = do(ctx, voter)
			}
			results <- err
		})
	}

	failure := errors.New("the fleet has no voter") // returned only if voters is empty
	successes := 0
	for range voters {
		if err := <-results; err != nil {
			failure = err
			continue
		}
		successes++
		if successes > len(voters)/2 {
			return nil
		}
	}
	return failure
}
