package rollout

// A recovered fleet may have an older state than its machines. So its leader asks each machine what it has accepted.
// This file asks, and keeps the answers. They stay in memory, so each new leader asks again.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/signers"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// askGap is the minimum time between two rounds of questions. A round looks at every machine, so one round
// should cover many wake-ups.
const askGap = 250 * time.Millisecond

// survey is what the machines have told one leader.
type survey struct {
	wake async.Signal

	mu      sync.Mutex
	answers fleet.Memory[surveyAnswer]
	chosen  map[machineLabel]bool // see NoteLabels
}

// machineLabel is one label of one machine.
type machineLabel struct{ id, key string }

// surveyAnswer is one machine's answer.
type surveyAnswer struct {
	accepted *messages.AcceptedState // nil if nothing was newer or left over; the machine is then not asked again
	ended    int64                   // the machine's Deployment.Ended when asked; a later attempt changes that
}

// surveyMachines asks the machines of a recovered fleet what they have, until ctx ends.
func (l *leader) surveyMachines(ctx context.Context) {
	if !l.node.View().Recovered() {
		return
	}

	backoff := limit.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}
	for failures := 0; ; {
		answered := l.askMachines(ctx)
		err := errors.Join(l.markSupersededSecrets(ctx), l.saveLostRemovals(ctx), l.takeLeftoverSecrets(ctx))

		var retry <-chan time.Time
		if answered && err == nil {
			failures = 0
		} else {
			failures++
			retry = time.After(askGap + backoff.Delay(failures))
		}
		if !async.Sleep(ctx, askGap) {
			return
		}
		if !l.survey.wake.Wait(ctx, retry) {
			return
		}
	}
}

// wakeSurvey makes the leader look for machines to ask. It never blocks.
func (s *Service) wakeSurvey() {
	if l := s.leader.Load(); l != nil {
		l.survey.wake.Send()
	}
}

// NoteLabels says that an operator has just chosen these labels of a machine, so they no longer count as lost.
// The state cannot tell, because an unsigned command that keeps a value leaves no trace there.
func (s *Service) NoteLabels(id string, keys []string) {
	l := s.leader.Load()
	if l == nil || !s.node.View().Recovery().Paused {
		return
	}

	l.survey.mu.Lock()
	defer l.survey.mu.Unlock()
	for _, key := range keys {
		l.survey.chosen[machineLabel{id, key}] = true
	}
}

// askMachines asks each machine whose answer is missing or outdated. It reports whether all of them have answered.
func (l *leader) askMachines(ctx context.Context) (answered bool) {
	v := l.node.View()
	notFollowing := l.node.StaleEpoch() // the machines that have not followed the recovery yet

	var due []fleet.Member
	for m := range v.Members() {
		followsThisLeader := l.node.Connected(m.ID) && !notFollowing[m.ID]
		if followsThisLeader && l.survey.isDue(&m) {
			due = append(due, m)
		}
	}

	var questions sync.WaitGroup
	for _, m := range due {
		// l.probing limits how many machines the leader asks for their state at once. These questions count too.
		l.probing <- struct{}{}
		questions.Go(func() {
			defer func() { <-l.probing }()
			l.askMachine(ctx, v, &m)
		})
	}
	questions.Wait()

	return !slices.ContainsFunc(due, func(m fleet.Member) bool { return l.survey.isDue(&m) })
}

// askMachine asks m what it has. If m does not answer, it stays due.
func (l *leader) askMachine(ctx context.Context, v *fleet.View, m *fleet.Member) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if accepted, err := api.OrderAcceptedState.Send(ctx, l.node, m.ID, api.None{}); err == nil {
		l.survey.note(v, m, accepted)
	}
}

// isDue reports whether m has not answered yet, or had newer data and has ended an attempt since.
// That attempt may have replaced the newer data.
func (s *survey) isDue(m *fleet.Member) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	answer, answered := s.answers.Get(m)
	if !answered {
		return true
	}
	return answer.accepted != nil && answer.ended != m.Deployment.Ended
}

// note records m's answer. v is the state from before the question.
// An implausible answer counts as "nothing is newer", so m is not asked again.
func (s *survey) note(v *fleet.View, m *fleet.Member, accepted messages.AcceptedState) {
	answer := surveyAnswer{ended: m.Deployment.Ended}
	if isPlausible(&accepted) {
		newer := newerOn(v, signers.Latest(v), m, &accepted)
		if len(newer)+len(lostLabels(v, m, &accepted))+len(leftoverSecrets(v, m, &accepted)) > 0 {
			answer.accepted = &accepted
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.answers.Set(m, answer)
}

// isPlausible reports whether an honest machine could have sent this answer. Its names are then safe to show.
func isPlausible(accepted *messages.AcceptedState) bool {
	const maxLabels = 1024 // A machine also remembers the labels that were removed.
	const maxRemoved = 1024
	if len(accepted.Secrets) > 2*fleet.MaxSecrets || len(accepted.Labels) > maxLabels ||
		len(accepted.Former.Labels) > maxLabels || len(accepted.RemovedSigners) > maxRemoved {
		return false
	}

	for _, fingerprint := range accepted.RemovedSigners {
		if !signed.ValidFingerprint(fingerprint) {
			return false
		}
	}
	for name := range accepted.Secrets {
		if !fleet.ValidSecretName(name) {
			return false
		}
	}
	for key, label := range accepted.Labels {
		// A removed label has no value. Use any valid value then, so that the key is still validated.
		if !fleet.ValidLabel(key, cmp.Or(label.Value, "removed")) {
			return false
		}
	}
	for key, value := range accepted.Former.Labels {
		if !fleet.ValidLabel(key, value) {
			return false
		}
	}
	return true
}

// acceptedBy returns a machine's answer. It is nil unless the machine has reported newer data, or a leftover secret.
func (s *survey) acceptedBy(m *fleet.Member) *messages.AcceptedState {
	s.mu.Lock()
	defer s.mu.Unlock()
	answer, _ := s.answers.Get(m)
	return answer.accepted
}

// holders returns the ids of the machines that have each newer item, sorted, and of those without an answer.
func (s *survey) holders(v *fleet.View) (ids map[newerItem][]string, unreported map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	ids = map[newerItem][]string{}
	unreported = map[string]bool{}
	list := signers.Latest(v)
	for m := range v.Members() {
		answer, answered := s.answers.Get(&m)
		if !answered {
			unreported[m.ID] = true
		}

		items := newerOn(v, list, &m, answer.accepted)
		for _, key := range lostLabels(v, &m, answer.accepted) {
			item := newerItem{api.NewerLabel, key}
			if !s.chosen[machineLabel{m.ID, key}] && !slices.Contains(items, item) {
				items = append(items, item)
			}
		}
		for _, item := range items {
			ids[item] = append(ids[item], m.ID)
		}
	}
	return ids, unreported
}
