package values

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/provision/agent"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// passGap is the least time between two passes, also if the node reports one change after another.
const passGap = 100 * time.Millisecond

// reconnect is the wait for a node that does not answer. After any other error, a pass waits for its Max.
var reconnect = limit.Backoff{First: 250 * time.Millisecond, Max: 2 * time.Second}

// Source gets the answer from this machine's node.
type Source struct {
	Node api.Caller
	All  bool // get every file, and not only configuration.json

	seen string // the digest of the last answer
}

// Answer is a machine's validated answer.
type Answer struct {
	Files    map[string][]byte
	Settings map[string]string // the content of configuration.json
}

// Fetch returns the machine's current answer.
func (s *Source) Fetch(ctx context.Context) (Answer, error) {
	stored, err := api.GetValues.Call(ctx, s.Node, api.ValuesRequest{All: s.All})
	if err != nil {
		return Answer{}, err
	}
	s.seen = stored.Digest
	if stored.Missing != "" {
		return Answer{}, ui.Refusal(api.CodeNoValues, "To see why, run this on a voter: sudo pacectl queue",
			"this machine has no values, because %.500s", stored.Missing)
	}

	settings, err := agent.CheckValues(stored.Files, s.All)
	if err != nil {
		return Answer{}, fmt.Errorf("the node has sent invalid values: %w", err)
	}
	return Answer{Files: stored.Files, Settings: settings}, nil
}

// Watch repeats pass until ctx ends: when the answer changes, and otherwise every ten seconds.
// pass returns how soon it must be repeated at the latest, or 0. Watch reports an error once, and not for each pass.
// It returns an error only if this account may not ask the node.
func (s *Source) Watch(ctx context.Context, pass func() (time.Duration, error), report func(error)) error {
	var reported string
	for failures := 0; ; {
		started := time.Now()
		retryIn, err := pass()
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			reported = ""
		case api.FailureOf(err).Code == api.CodePermission && api.Unsent(err):
			return err
		case err.Error() != reported:
			reported = err.Error()
			report(err)
		}

		if err != nil && retryIn == 0 {
			retryIn = reconnect.Max
		}
		pause := passGap
		if s.awaitChange(ctx, retryIn) {
			failures = 0
		} else {
			failures++
			pause = reconnect.Delay(failures)
		}
		if !async.Sleep(ctx, pause-time.Since(started)) {
			return nil
		}
	}
}

// awaitChange lets the node wait for another answer than the last, but not beyond a positive timeout.
// It returns false if the node has failed to wait.
func (s *Source) awaitChange(ctx context.Context, timeout time.Duration) bool {
	const most = 30 * time.Second // An honest node answers sooner.
	if timeout <= 0 || timeout > most {
		timeout = most
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	stored, err := api.GetValues.Call(ctx, s.Node, api.ValuesRequest{Unless: &s.seen})
	if err == nil { // The next pass may fail before it fetches, and the next wait must not end at once then.
		s.seen = stored.Digest
	}
	return err == nil || ctx.Err() != nil
}
