package rollout

import (
	"context"
	"maps"

	"pace-node/internal/executor"
	"pace-node/internal/wire"
)

// ScriptFacts returns what the bundle's facts script printed last. The result is read-only.
func (s *Service) ScriptFacts() wire.Facts {
	s.own.mu.Lock()
	defer s.own.mu.Unlock()
	return s.own.facts
}

// collectFacts runs the bundle's facts script. If that fails, its only fact is the error.
func (s *Service) collectFacts(ctx context.Context, status executor.Status) {
	var result executor.FactsResult
	if status.HasFacts {
		var err error
		if result, err = s.runner.Facts(ctx); err != nil {
			result.Error = "cannot run facts: " + err.Error()
		}
	}
	facts := wire.ParseFacts(result.Output)
	facts.Set(wire.FactScriptError, result.Error)
	if ctx.Err() != nil || maps.Equal(facts, s.ScriptFacts()) {
		return
	}

	s.own.mu.Lock()
	s.own.facts = facts
	s.own.mu.Unlock()
	s.cfg.Announce()
}
