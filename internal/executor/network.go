package executor

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
	"pace-node/internal/util/async"
)

// pace-node does not wait for the network at boot, and a script that downloads something fails at once without it.
// So an attempt records which parts of the network are up when it begins. After a boot, it waits for those parts
// before it runs a script. A part is a text such as "eth0 IPv4" or "IPv6 default route".
//
// This file also waits for confirmations. After apply or a boot, the node tests its connections to the fleet, and sends
// each result to a.confirmations.

// DefaultConfirmTimeout is how long after apply a machine tries to reach the fleet, before it reverts.
const DefaultConfirmTimeout = 5 * time.Minute

const (
	// networkTimeout limits the whole wait after a boot, for the fleet and the network together. A part may never come
	// back, because the bundle may have turned it off. systemd also waits two minutes for the network at boot.
	networkTimeout = 2 * time.Minute
	networkPoll    = 500 * time.Millisecond
)

// confirmation is the result of the node's network test, for one phase of one attempt.
type confirmation struct {
	Attempt int64
	Phase   messages.Phase
	Problem string // empty if the network works
}

// reconnect waits after a boot, until this machine has its network and reaches the fleet as before.
// Waiting for the fleet covers a switch or router that starts more slowly than the machine.
func (a *applier) reconnect(s *state) error {
	began := time.Now()
	if err := a.awaitConfirmation(s, networkTimeout); err != nil && a.ctx.Err() == nil {
		a.Log.Warn("Continuing without a connection to the fleet", "error", err)
	}
	a.awaitNetwork(s, began)
	return a.ctx.Err()
}

// awaitNetwork waits until no part of the network is missing, or networkTimeout has passed since began.
func (a *applier) awaitNetwork(s *state, began time.Time) {
	for missing := a.missingNetwork(s); len(missing) > 0; missing = a.missingNetwork(s) {
		if time.Since(began) >= networkTimeout {
			a.Log.Warn("Continuing without a part of the network", "missing", missing)
			return
		}
		if !async.Sleep(a.ctx, networkPoll) {
			return
		}
	}
}

// missingNetwork returns the parts of the network that were up when the attempt began, and are not now.
func (a *applier) missingNetwork(s *state) []string {
	now := a.Power.Network()
	return slices.DeleteFunc(slices.Clone(s.Network), func(part string) bool { return slices.Contains(now, part) })
}

// confirmNetwork fails the attempt unless the node says in time that the network works.
func (a *applier) confirmNetwork(s *state) error {
	err := a.awaitConfirmation(s, a.ConfirmTimeout)
	if err == nil || a.ctx.Err() != nil {
		return err
	}
	s.Status.CutOff = true // Record that the network test has failed the attempt, and not a script.
	return fmt.Errorf("for %s after apply, %w", a.ConfirmTimeout, err)
}

// awaitConfirmation waits until the node says that the network works. After timeout, it returns the last problem.
func (a *applier) awaitConfirmation(s *state, timeout time.Duration) error {
	deadline := time.After(timeout)
	problem := "the node did not answer"
	for {
		select {
		case answer := <-a.confirmations:
			if answer.Attempt != s.Status.Attempt || answer.Phase != s.Status.Phase {
				// This is a late answer, for another attempt or phase.
				continue
			}
			if answer.Problem == "" {
				return nil
			}
			// Keep waiting, because a later test may pass. Cut the text well below clip.MaxError, the limit for a whole
			// error, because callers add their own words.
			problem = clip.Head(answer.Problem, clip.MaxError/2)
		case <-deadline:
			return errors.New(problem)
		case <-a.ctx.Done():
			return a.ctx.Err()
		}
	}
}
