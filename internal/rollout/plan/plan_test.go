package plan

import (
	"fmt"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/identity"
)

// The simulator tests the rules with whole nodes. These tests need more machines, or more time, than it has.

// model is a fleet whose machines all answer, and have downloaded the bundle.
type model struct {
	t     *testing.T
	state *fleet.State
	facts Facts
}

var pushed = fleet.Bundle{Serial: 1}

// newModel returns a leader and learners, given as a count per role.
func newModel(t *testing.T, roles map[string]int) *model {
	m := &model{t: t, state: fleet.New(), facts: Facts{Contacts: map[string]Contact{}}}
	m.facts.Leader = m.add(fleet.KindCreate, "leader")
	for role, count := range roles {
		for range count {
			m.add(fleet.KindApprove, role)
		}
	}
	m.commit(fleet.Push(fleet.Release{Bundle: pushed, Policy: fleet.Policy{MaxFailures: 3}, Unix: true}, "", "", 1))
	return m
}

func (m *model) commit(c fleet.Command) {
	m.t.Helper()
	if result, err := m.state.Apply(c.Encode()); err != nil || result.Err != "" {
		m.t.Fatal(err, result.Err)
	}
}

func (m *model) add(kind fleet.Kind, role string) (id string) {
	count := len(m.facts.Contacts)
	key := identity.NewPrivateKey([32]byte{byte(count), byte(count >> 8)}).Public()
	id = fmt.Sprint(role, len(m.facts.Contacts))
	m.commit(fleet.Command{
		Kind: kind, FleetID: fmt.Sprintf("%032d", 1), Created: 1, ID: id, Key: key,
		Labels: map[string]string{"role": role},
	})
	m.commit(fleet.Command{Kind: fleet.KindAnnounce, ID: id, Platform: "linux/amd64"})
	m.facts.Contacts[id] = Contact{Answers: true, Has: pushed}
	return id
}

// wave grants the next attempts and ends them all in one way. It counts them by role.
func (m *model) wave(result fleet.AttemptState) map[string]int {
	attempts := Next(m.state.View(), m.facts).Grant
	m.commit(fleet.Grant(attempts, m.state.View().Rollout().LastAttempt))
	if more := Next(m.state.View(), m.facts).Grant; len(more) > 0 {
		m.t.Fatalf("%v start beside %v", more, attempts)
	}

	roles := map[string]int{}
	for _, attempt := range attempts {
		member, _ := m.state.View().Member(attempt.ID)
		roles[member.Labels["role"]]++
		m.commit(fleet.Reported([]fleet.Report{{ID: attempt.ID, Attempt: member.Deployment.Attempt, State: result}}, 1))
	}
	return roles
}

func TestATenthOfTheFleetAndHalfOfAGroup(t *testing.T) {
	m := newModel(t, map[string]int{"db": 5, "mail": 1, "web": 44})
	for _, want := range []string{
		"map[db:1]", "map[mail:1 web:1]", "map[db:2 web:2]", "map[db:2 web:4]", "map[web:6]",
	} {
		if got := fmt.Sprint(m.wave(fleet.AttemptApplied)); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

func TestRetriesEndAfterADay(t *testing.T) {
	m := newModel(t, nil)
	m.wave(fleet.AttemptApplied)
	m.commit(fleet.FinishRollout(pushed))
	laptop := m.add(fleet.KindApprove, "laptop")

	var tries int
	var last time.Duration
	for now := time.Duration(0); now < 72*time.Hour; now += 10 * time.Minute {
		m.facts.Contacts[laptop] = Contact{Answers: true, Has: pushed, Idle: now - last}
		if len(m.wave(fleet.AttemptFailed)) > 0 {
			tries++
			last = now
		}
	}
	if tries != 6 || last < 20*time.Hour || last > 24*time.Hour {
		t.Errorf("%d tries, the last after %s", tries, last)
	}
}

// A grant whose commit timed out may still take effect after the leader has planned another.
func TestOnlyOneOfTwoPlansIsGranted(t *testing.T) {
	m := newModel(t, map[string]int{"web": 2})
	grant := func(id string) fleet.Command {
		return fleet.Grant([]fleet.Attempt{{ID: id, Serial: 1, Canary: true}}, 0)
	}
	m.commit(grant("web1"))
	if m.state.View().Try(grant("web2")).Err == "" {
		t.Error("there are two canaries")
	}
}
