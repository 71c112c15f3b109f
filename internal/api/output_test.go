package api_test

import (
	"context"
	"encoding/json"
	"math"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/executor"
)

// endless is a machine that always has one more byte. It claims that its log ends at end.
func endless(end int64) api.Caller {
	var offset int64
	return func(context.Context, api.Request) ([]byte, error) {
		offset++
		return json.Marshal(executor.Chunk{
			Attempt: 1, Step: executor.StepApply, Text: []byte("y"),
			Next: executor.Position{Section: 1, Offset: offset},
			End:  executor.Position{Section: 1, Offset: max(end, offset)},
		})
	}
}

func TestReadingAnEndlessOutputEnds(t *testing.T) {
	honest := api.OutputReader{Send: endless(3)}
	if output, err := honest.Read(t.Context()); err != nil || len(output.Parts) != 1 || output.Parts[0].Text != "yyy" {
		t.Errorf("a script that keeps printing: %+v, %v", output, err)
	}

	hacked := api.OutputReader{Send: endless(math.MaxInt64)}
	if _, err := hacked.Read(t.Context()); err == nil {
		t.Error("a log without an end was accepted")
	}
}
