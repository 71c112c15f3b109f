package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/fleet"
)

// play follows the planner until nothing is left to do, and returns the machines that got an attempt, in order.
// Attempts end one by one, so the planner can fill each slot before it hears of the next failure.
func (m *model) play(fails func(attempts int) bool) (tried []string) {
	for ended := 0; ; ended++ {
		step := Next(m.state.View(), m.facts)
		if step.Finish {
			m.commit(fleet.FinishRollout(m.state.View().Rollout().Newest.Bundle))
		}
		if len(step.Grant) > 0 {
			m.commit(fleet.Grant(step.Grant, m.state.View().Rollout().LastAttempt))
		}
		for _, attempt := range step.Grant {
			tried = append(tried, attempt.ID)
		}
		if ended == len(tried) {
			return tried
		}

		member, _ := m.state.View().Member(tried[ended])
		report := fleet.Report{ID: member.ID, Attempt: member.Deployment.Attempt, State: fleet.AttemptApplied}
		if fails(ended) {
			report.State = fleet.AttemptFailed
			report.Serial = member.Deployment.Serial
		}
		m.commit(fleet.Reported([]fleet.Report{report}, 1))
	}
}

func always(int) bool                  { return true }
func afterTheCanary(attempts int) bool { return attempts > 0 }

// waves lets all attempts succeed, and returns the size of each wave.
func (m *model) waves() (sizes []int) {
	for {
		size := 0
		for _, count := range m.wave(fleet.AttemptApplied) {
			size += count
		}
		if size == 0 {
			return sizes
		}
		sizes = append(sizes, size)
	}
}

func (m *model) finish() {
	m.waves()
	m.commit(fleet.FinishRollout(pushed))
}

func (m *model) setSecret(serial int64) {
	secret := fleet.Secret{Name: "password", To: []string{"all"}, Serial: serial, Digest: strings.Repeat("a", 64)}
	m.commit(fleet.SetSecret(secret, "", 1))
	for member := range m.state.View().Members() {
		delivered := fleet.Provision{Inputs: member.Inputs()}
		m.commit(fleet.Command{Kind: fleet.KindProvision, ID: member.ID, Provision: &delivered})
	}
}

func (m *model) want(got, want any) {
	m.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		m.t.Fatalf("got %v, want %v", got, want)
	}
}

func TestWavesDoubleUpToATenth(t *testing.T) {
	m := newModel(t, map[string]int{"web": 399})
	m.want(m.waves(), slices.Concat([]int{1, 2, 4, 8, 16, 32}, slices.Repeat([]int{40}, 8), []int{16, 1}))
}

func TestChangeThatOnlyTheCanarySurvivesReachesFewMachines(t *testing.T) {
	for name, change := range map[string]func(*model){
		"a push": func(*model) {},
		"a secret": func(m *model) {
			m.finish()
			m.setSecret(1)
		},
		"machines that follow later": func(m *model) {
			m.finish()
			for range 100 {
				m.add(fleet.KindApprove, "lab")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(t, map[string]int{"web": 399})
			change(m)
			m.want(len(m.play(afterTheCanary)), 5)
			m.want(Next(m.state.View(), m.facts).Blocked, true)
		})
	}
}

func TestLatecomersWidenFromTheStart(t *testing.T) {
	m := newModel(t, map[string]int{"web": 79})
	m.finish()
	for range 20 {
		m.add(fleet.KindApprove, "web")
	}
	m.want(m.waves(), []int{2, 4, 8, 6})
}

func TestBadSecretStopsAtItsCanary(t *testing.T) {
	m := newModel(t, map[string]int{"leader": 399}) // one group
	m.finish()

	m.setSecret(1)
	m.want(len(m.play(always)), 1)
	m.commit(fleet.ResumeRollout())
	m.want(len(m.play(always)), 1)

	m.setSecret(2)
	m.want(m.waves()[:3], []int{1, 2, 4})
	m.want(Next(m.state.View(), m.facts).Why, "")
}

// "pacectl apply --all" asks one machine after another, while the first may already fail.
func TestRequestsThatArriveOneByOneShareACanary(t *testing.T) {
	m := newModel(t, map[string]int{"leader": 20})
	m.finish()

	var tried []string
	for i, member := range slices.Collect(m.state.View().Members()) {
		m.commit(fleet.Reapply(&member, "", false))
		if i%3 == 2 {
			tried = append(tried, m.play(always)...)
		}
	}
	m.want(len(tried), 1)
}

func TestFailureThatKeepsNobodyWaitingIsForgotten(t *testing.T) {
	m := newModel(t, map[string]int{"web": 2})
	m.finish()
	for _, id := range []string{"web1", "web2"} {
		m.commit(fleet.Reapply(&fleet.Member{ID: id}, "", false))
		m.want(m.play(always), []string{id})
	}
}

func TestEachDistributionAndProcessorHasACanary(t *testing.T) {
	m := newModel(t, map[string]int{"web": 39})
	for id, system := range map[string][2]string{"web1": {"linux/arm64", ""}, "web2": {"linux/amd64", "fedora"}} {
		m.commit(fleet.Command{Kind: fleet.KindAnnounce, ID: id, Platform: system[0], Distribution: system[1]})
	}
	m.waves()

	canaries := 0
	for member := range m.state.View().Members() {
		if member.Deployment.Canary && member.Labels["role"] == "web" {
			canaries++
		}
	}
	m.want(canaries, 3)
}

func (m *model) pushOnly(serial int64, word string) {
	release := fleet.Release{Bundle: fleet.Bundle{Serial: serial}, Unix: true}
	release.Policy = fleet.Policy{MaxFailures: 3, Only: fleet.Stage{word}}
	m.commit(fleet.Push(release, "", "", 1))
	m.editContacts(func(c *Contact) { c.Has = release.Bundle })
}

func TestUnhealthyCanaryStopsItsStageAlsoAfterANewSecret(t *testing.T) {
	m := newModel(t, map[string]int{"web": 1})
	m.finish()
	m.pushOnly(2, "role=web")
	m.waves()
	m.setSecret(1)
	m.waves()

	m.commit(fleet.Reported([]fleet.Report{{ID: "web1", Unhealthy: "it has run out of memory"}}, 1))
	m.want(Next(m.state.View(), m.facts).Progress, Stopped)
	m.commit(fleet.Reported([]fleet.Report{{ID: "web1"}}, 1))
	m.want(Next(m.state.View(), m.facts).Progress, Staged)
}
