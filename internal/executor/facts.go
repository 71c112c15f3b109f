package executor

import (
	"errors"
	"time"

	"pace-node/internal/signed"
)

// factsTimeout limits the facts script, because no attempt starts while it runs.
const factsTimeout = 30 * time.Second

// FactsResult is the result of a bundle's optional script "facts".
type FactsResult struct {
	Output string `json:"output,omitempty"` // with secrets masked
	Error  string `json:"error,omitempty"`
}

func (a *applier) facts() (FactsResult, error) {
	if !a.betweenAttempts.TryLock() {
		return FactsResult{}, ErrBusy
	}
	defer a.betweenAttempts.Unlock()

	s, _, err := a.current()
	if err != nil || !s.hasFacts() || s.Status.Phase.Running() {
		return FactsResult{}, err
	}

	output, err := a.runScript(s.LastGood, signed.FactsScript, 0)
	switch {
	case errors.Is(err, ErrNotSelected):
		return FactsResult{}, nil
	case err != nil:
		return FactsResult{Error: errorLine(err.Error())}, a.ctx.Err()
	case len(output) > maxOutput/2: // The start of a long output is lost, and half a line could be a wrong fact.
		return FactsResult{Error: "facts printed more than 2 KiB"}, nil
	}
	return FactsResult{Output: output}, nil
}

// hasFacts reports whether the last bundle that succeeded in this fleet has a facts script.
func (s *state) hasFacts() bool {
	good := s.LastGood
	return good != nil && good.Fleet == s.Status.Fleet && good.has(signed.FactsScript)
}
