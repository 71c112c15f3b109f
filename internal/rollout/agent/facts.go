package agent

import (
	"context"
	"maps"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/format/wire"
)

// ScriptFacts are the facts that a bundle's optional script named "facts" has printed on this machine.
type ScriptFacts struct {
	Facts   wire.Facts // read-only; nil until this node has asked for them once
	Attempt int64      // the number of the machine's last attempt before the facts were collected
}

// Equal reports whether f and other have the same facts, collected after the same attempt.
func (f ScriptFacts) Equal(other ScriptFacts) bool {
	return f.Known() == other.Known() && f.Attempt == other.Attempt && maps.Equal(f.Facts, other.Facts)
}

// Known reports whether the facts have been collected. It is false just after the node has started.
func (f ScriptFacts) Known() bool { return f.Facts != nil }

// ScriptFacts returns what the bundle's facts script printed when it last succeeded.
func (s *Service) ScriptFacts() ScriptFacts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.facts
}

// collectFacts runs the bundle's facts script. If the facts have changed, it stores and announces them.
// If the script fails, the executor returns the output of the script's last success, and the error becomes one more
// fact.
//
// Only the goroutine of Loop calls collectFacts and uses s.factsResult, so that field needs no lock.
func (s *Service) collectFacts(ctx context.Context, status executor.Status) {
	var result executor.FactsResult
	if status.HasFacts && !s.isOfFormerFleet(status) {
		var err error
		if result, err = unlessItHangs(ctx, s, status, s.executor.Facts); err != nil {
			// The executor itself has failed or is busy, so use this node's copy of the executor's last result.
			result = s.factsResult
			result.Error = "cannot run facts: " + err.Error()
		}
	}
	s.factsResult = result

	facts := wire.ParseFacts(result.Output)
	facts.Set(wire.FactScriptError, result.Error)
	if result.Error != "" && result.Output != "" { // the values are from an earlier run
		facts.Set(wire.FactScriptSucceeded, result.Succeeded.UTC().Format(time.RFC3339))
	}

	collected := ScriptFacts{Facts: facts, Attempt: status.Attempt}
	if ctx.Err() != nil || collected.Equal(s.ScriptFacts()) {
		return
	}
	s.mu.Lock()
	s.facts = collected
	s.mu.Unlock()
	s.cfg.Announce()
}
