package cli

import (
	"encoding/json"
	"testing"

	"pace-node/internal/api"
)

func TestDryRunOfAnEarlierLeaderDoesNotPromiseThatNothingChanges(t *testing.T) {
	for reply, want := range map[string]bool{
		`{"output": {"configuration": {"a": "b"}}}`:                true,
		`{"output": {"configuration": {"a": "b"}}, "changes": {}}`: false,
		`{"output": {"defer": true}}`:                              false,
		`{"output": {"shutdown": true}}`:                           false,
	} {
		var run api.HelperPreview
		if err := json.Unmarshal([]byte(reply), &run); err != nil {
			t.Fatal(err)
		}
		if got := areChangesUnknown(&run); got != want {
			t.Errorf("%s: got %v, want %v", reply, got, want)
		}
	}
}
