package simfleet

import (
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
)

func TestShrunkStoryReplays(t *testing.T) {
	long := Draw(1, Kind{Least: 5, Most: 9, Span: 10 * time.Minute, Gap: 20 * time.Second})
	cause := []Step{long.Steps[3], long.Steps[20]}
	short := Shrink(long, 100, func(s *Story) bool {
		return slices.Contains(s.Steps, cause[0]) && slices.Contains(s.Steps, cause[1])
	})
	parsed, err := ParseStory(short.String())
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(parsed.Steps, cause) {
		t.Errorf("steps = %v, want %v", parsed.Steps, cause)
	}
}

// A checker that reports nothing would let every story pass.
func TestCheckerReportsBrokenRules(t *testing.T) {
	key := identity.NewPrivateKey([32]byte{1}).Public()
	learner := Sight{Who: "m01", ID: "b", Key: key, Mode: formation.Learner, Cluster: "f", View: fleet.New().View()}
	for want, run := range map[Rule]func(*Checker){
		"": func(c *Checker) {
			c.Allow("f", "b", key, "approved")
			c.See(learner)
		},
		RuleUnasked: func(c *Checker) { c.See(learner) },
		RuleTwoFleets: func(c *Checker) {
			s := learner
			s.Stores = []string{"f", "g"}
			c.See(s)
		},
		RuleTwoLeaders: func(c *Checker) {
			c.Leads(0, "m00", "f", 0, 7, "a")
			c.Leads(0, "m01", "f", 0, 7, "b")
		},
		RuleLost: func(c *Checker) {
			c.Acked(learner.View.Cluster(), 0, 5, AckAdmitted, "b", key)
			c.Rested(0, "m00", learner.View)
		},
	} {
		c := NewChecker()
		run(c)
		var got Rule
		if c.Err != nil {
			got = c.Err.Rule
		}
		if got != want {
			t.Errorf("broken rule = %q, want %q", got, want)
		}
	}
}
