//go:build unix

package scale

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

// full returns texts that take size bytes in all. JSON doubles their quotes.
func full(count, size int) map[string]string {
	texts := map[string]string{}
	for i := range count {
		texts[fmt.Sprintf("k%02d", i)] = strings.Repeat(`"`, size/count-len("k00"))
	}
	return texts
}

func TestFactsOfTheLargestFleet(t *testing.T) {
	v := startVoter(t, fleet.MaxMembers-1)
	for first := 0; first < v.learners; first += fleet.MaxLabeled {
		edit := fleet.LabelEdit{Assign: full(16, 512)}
		for i := first; i < min(first+fleet.MaxLabeled, v.learners); i++ {
			edit.Machines = append(edit.Machines, learnerID(i))
		}
		_, err := v.Propose(t.Context(), fleet.Label(edit, nil, nil, "", 1))
		check(t, err)
	}

	var largest, total int
	send := func(ctx context.Context, r api.Request) ([]byte, error) {
		answer, err := v.API().AsAdmin(ctx, r)
		largest = max(largest, len(answer))
		total += len(answer)
		return answer, err
	}
	statusSize := func() int {
		answer, err := v.API().AsAdmin(t.Context(), api.GetOverview.With(api.None{}))
		check(t, err)
		return len(answer)
	}

	before := statusSize()
	common, rare := full(wire.MaxFacts, wire.MaxFactBytes), wire.Facts{"gpu": "a100"}
	for m := range v.View().Members() {
		facts := wire.Facts(common)
		if m.Name == "pc-7" {
			facts = rare
		}
		_, err := v.API().ReportFacts(t.Context(), api.Sender{Key: m.Key}, facts)
		check(t, err)
	}
	if grown := statusSize() - before; grown > 50*fleet.MaxMembers {
		t.Errorf("the facts add %d bytes to the status", grown)
	}

	found, err := api.ReadFacts(t.Context(), send, api.FactsQuery{Select: []string{"facts.gpu=a100"}})
	check(t, err)
	if len(found.Machines) != 1 || found.Machines[0].ID != learnerID(7) || total > 1000 {
		t.Errorf("a selector found %d machines, in %d bytes", len(found.Machines), total)
	}

	all, err := api.ReadFacts(t.Context(), send, api.FactsQuery{})
	check(t, err)
	if len(all.Machines) != fleet.MaxMembers || total < wire.MaxStatusAnswer || largest > wire.MaxAnswer {
		t.Errorf("got %d machines in %d bytes, and the largest part has %d", len(all.Machines), total, largest)
	}
}
