package cli

import (
	"strings"
	"testing"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
)

// A machine chooses its own id. If that id is "all", selecting the machine must not select every machine.
func TestIDThatReadsAsAFilterIsNeverSelected(t *testing.T) {
	for id, usable := range map[string]bool{"db-1": true, "all": false} {
		f := &fleet{FleetStatus: &api.FleetStatus{Members: []member{{ID: id, Name: "birch"}}}}

		advice := api.FailureOf(f.checkRecipient("birch")).Remedy
		if strings.Contains(advice, "--to="+id) != usable {
			t.Errorf("id %s: the advice for a secret is %q", id, advice)
		}
		if _, err := f.resolveCanary(fleetstate.Policy{Canary: "birch"}); (err == nil) != usable {
			t.Errorf("id %s: choosing it as the canary returns %v", id, err)
		}
	}
}
