package rollout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/signers"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
)

// A recovered fleet may have an older state than its machines. Say the backup is from Monday, the operator changed
// db-password on Tuesday, and the voter died on Wednesday. birch keeps Tuesday's password, but the restored voter
// would give Monday's to a new machine.
//
// So the leader of a recovered fleet asks each machine what it has, and names what is newer. The answers stay in
// memory. Only two facts are committed, because they must hold while birch is switched off: that a secret is
// superseded, and that birch knows of a signer's removal that the fleet has lost.
//
// If an operator sets a lost secret again for fewer machines, the other machines that report it must delete it.
//
// A machine may lie. So its claim ends when an operator changes that push or secret, or removes the machine.
//
// A serial is normally the time of signing.
// Recovery().Predates(revision) is true if that revision of the fleet's state is from before the recovery.
// A push or secret from after the recovery never counts as outdated, because an operator has just chosen it.

const (
	// maxNewer limits api.RecoveryStatus.Newer.
	maxNewer = 10
	// askGap is the minimum time between two rounds of questions. A round looks at every machine, so one round
	// should cover many wake-ups.
	askGap = 250 * time.Millisecond
)

// survey is what the machines have told one leader.
type survey struct {
	wake async.Signal

	mu      sync.Mutex
	answers map[string]surveyAnswer // by machine id
}

// surveyAnswer is one machine's answer.
type surveyAnswer struct {
	held  *messages.AcceptedState // nil if nothing was newer or left over; the machine is then not asked again
	ended int64                   // the machine's Deployment.Ended when it was asked; a later attempt changes that
}

// newerItem is a push, secret, label or removed signer. See api.NewerData.
type newerItem struct{ kind, name string }

// surveyMachines asks the machines of a recovered fleet what they have, until ctx ends.
func (l *leader) surveyMachines(ctx context.Context) {
	if !l.node.View().Recovered() {
		return
	}

	backoff := limit.Backoff{First: 250 * time.Millisecond, Max: 30 * time.Second}
	for failures := 0; ; {
		answered := l.askMachines(ctx)
		err := cmp.Or(l.markSupersededSecrets(ctx), l.saveLostRemovals(ctx), l.takeLeftoverSecrets(ctx))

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
	if held, err := api.OrderAcceptedState.Send(ctx, l.node, m.ID, api.None{}); err == nil {
		l.survey.note(v, m, held)
	}
}

// isDue reports whether m has not answered yet, or had newer data and has ended an attempt since.
// That attempt may have replaced the newer data.
func (s *survey) isDue(m *fleet.Member) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	answer, answered := s.answers[m.ID]
	if !answered {
		return true
	}
	return answer.held != nil && answer.ended != m.Deployment.Ended
}

// note records m's answer. v is the state from before the question.
// An implausible answer counts as "nothing is newer", so m is not asked again.
func (s *survey) note(v *fleet.View, m *fleet.Member, held messages.AcceptedState) {
	answer := surveyAnswer{ended: m.Deployment.Ended}
	if isPlausible(&held) && len(newerOn(v, signers.Latest(v), m, &held))+len(leftoverSecrets(v, m, &held)) > 0 {
		answer.held = &held
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.answers[m.ID] = answer
}

// isPlausible reports whether an honest machine could have sent this answer. Its names are then safe to show.
func isPlausible(held *messages.AcceptedState) bool {
	const maxLabels = 1024 // A machine also remembers the labels that were removed.
	const maxRemoved = 1024
	if len(held.Secrets) > 2*fleet.MaxSecrets || len(held.Labels) > maxLabels || len(held.RemovedSigners) > maxRemoved {
		return false
	}

	for _, fingerprint := range held.RemovedSigners {
		if !signed.ValidFingerprint(fingerprint) {
			return false
		}
	}
	for name := range held.Secrets {
		if !fleet.ValidSecretName(name) {
			return false
		}
	}
	for key, label := range held.Labels {
		// A removed label has no value. Use any valid value then, so that the key is still validated.
		if !fleet.ValidLabel(key, cmp.Or(label.Value, "removed")) {
			return false
		}
	}
	return true
}

// holders returns the ids of the machines that have each newer item, sorted, and of those without an answer.
func (s *survey) holders(v *fleet.View) (ids map[newerItem][]string, unreported map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	ids = map[newerItem][]string{}
	unreported = map[string]bool{}
	list := signers.Latest(v)
	for m := range v.Members() {
		answer, answered := s.answers[m.ID]
		if !answered {
			unreported[m.ID] = true
		}
		for _, item := range newerOn(v, list, &m, answer.held) {
			ids[item] = append(ids[item], m.ID)
		}
	}
	return ids, unreported
}

// newerOn returns what m has that is newer than the fleet's state. list is that state's signer list.
// If held is nil, the result has only the removals that the state has saved for m.
func newerOn(v *fleet.View, list signed.SignerList, m *fleet.Member, held *messages.AcceptedState) (items []newerItem) {
	for _, fingerprint := range lostRemovals(list, m, held) {
		items = append(items, newerItem{api.NewerRemovedSigner, fingerprint})
	}
	if held == nil {
		return items
	}

	if hasNewerPush(v, m, held.Serial) {
		items = append(items, newerItem{api.NewerPush, fmt.Sprint("#", held.Push)})
	}

	for name, serial := range held.Secrets {
		secret, _ := v.Secret(name) // The fleet may not know it at all.
		if serial > secret.Serial && v.Recovery().Predates(secret.Revision) {
			items = append(items, newerItem{api.NewerSecret, name})
		}
	}
	for _, secret := range v.Secrets() {
		item := newerItem{api.NewerSecret, secret.Name}
		if slices.Contains(items, item) {
			continue
		}
		if refusesAsOlder(v, held, &secret) || wasRemovedLater(v, m, held, &secret) {
			items = append(items, item)
		}
	}

	for key, label := range held.Labels {
		if label.Value != m.Labels[key] && !hasLaterChange(v, m, key, label.Serial) {
			items = append(items, newerItem{api.NewerLabel, key})
		}
	}
	return items
}

// lostRemovals returns the signers that m has ever reported as removed, and that list does not remove. held may be nil.
// Those from the state come first, so a later answer never displaces or withdraws one.
func lostRemovals(list signed.SignerList, m *fleet.Member, held *messages.AcceptedState) (lost []string) {
	reported := strings.Fields(m.LostRemovals)
	if held != nil {
		reported = append(reported, held.RemovedSigners...)
	}

	seen := map[string]bool{}
	for _, fingerprint := range reported {
		if !seen[fingerprint] && !list.Removes(fingerprint) {
			lost = append(lost, fingerprint)
		}
		seen[fingerprint] = true
	}
	return lost
}

// hasNewerPush reports whether a machine's latest bundle is unknown to the fleet, and newer than its target.
func hasNewerPush(v *fleet.View, m *fleet.Member, serial int64) bool {
	if v.Rollout() == nil { // The fleet knows no push: it had none, or was recovered from a learner's state.
		return serial != 0
	}

	target := nextPush(v, m)
	isUnknown := v.Rollout().PushWithSerial(serial) == nil
	return isUnknown && serial > target.Serial && v.Recovery().Predates(target.Revision)
}

// refusesAsOlder reports whether a machine would refuse the fleet's value of a secret, because it has seen a newer one.
// It may no longer have that value: birch's apply failed with Tuesday's password, and birch reverted.
func refusesAsOlder(v *fleet.View, held *messages.AcceptedState, secret *fleet.Secret) bool {
	if secret.Removed() {
		return false
	}
	return held.NewestSecrets[secret.Name] > secret.Serial && v.Recovery().Predates(secret.Revision)
}

// wasRemovedLater reports whether m shows that a secret was removed, and that the recovery has lost the removal.
//
// Say Monday's backup says that birch has db-password, which is for role=db. birch now reports that it has role=db, but
// no db-password. Its labels do not explain the loss, so an operator must have removed the secret after Monday.
func wasRemovedLater(v *fleet.View, m *fleet.Member, held *messages.AcceptedState, secret *fleet.Secret) bool {
	if _, has := held.Secrets[secret.Name]; has || !held.HasBundle {
		return false
	}

	labels := map[string]string{}
	for key, label := range held.Labels {
		labels[key] = label.Value
	}
	// The recovery has also lost the attempt that removed the secret. If the leader has noticed that, m's latest
	// attempt has the recovery's revision.
	deployment := &m.Deployment
	recovery := v.Recovery()
	hadBundleBefore := recovery.Predates(deployment.Attempt) && (deployment.Push != 0 || deployment.Lost())
	hadBundle := hadBundleBefore || deployment.Attempt == recovery.Revision
	wasDelivered := recovery.Predates(secret.Revision) && !slices.Contains(deployment.Pending, secret.Change())
	hadSecret := hadBundle && wasDelivered && secret.Selects(m.ID, m.Labels)
	return hadSecret && secret.Selects(m.ID, labels)
}

// hasLaterChange reports whether the fleet has a signed change of m's label that is newer than serial.
func hasLaterChange(v *fleet.View, m *fleet.Member, key string, serial int64) bool {
	return slices.ContainsFunc(v.LabelChanges(m.ID), func(change *fleet.LabelChange) bool {
		return change.Serial > serial && slices.Contains(change.Writes, key)
	})
}

// markSupersededSecrets marks each secret as superseded if a machine has newer data for it than the fleet.
// The fleet then gives its own, older value to no machine.
func (l *leader) markSupersededSecrets(ctx context.Context) error {
	v := l.node.View()
	if !v.Recovered() {
		return nil
	}
	holders, _ := l.survey.holders(v)

	for _, secret := range v.Secrets() {
		isWithheld := secret.Superseded || secret.Removed()
		if isWithheld || len(holders[newerItem{api.NewerSecret, secret.Name}]) == 0 {
			continue
		}
		if err := l.node.Propose(ctx, fleet.Command{Payload: fleet.SupersedeSecret{Name: secret.Name}}); err != nil {
			return err
		}
	}
	return nil
}

// leftoverSecrets returns the names of the secrets that m should not have, and that no pending change takes away.
// held may be nil.
//
// Say a recovery has lost the secret "token", which was for all machines. birch keeps it. An operator then sets "token"
// for alder alone. That command does not concern birch, because the state does not know that birch has a value.
func leftoverSecrets(v *fleet.View, m *fleet.Member, held *messages.AcceptedState) (names []string) {
	if held == nil {
		return nil
	}
	for name := range held.Secrets {
		secret, _ := v.Secret(name)
		if !v.Recovery().Predates(secret.Revision) && secret.Overlooks(m) {
			names = append(names, name)
		}
	}
	return names
}

// takeLeftoverSecrets makes the machines delete their leftover secrets. See leftoverSecrets.
func (l *leader) takeLeftoverSecrets(ctx context.Context) error {
	v := l.node.View()
	holders := map[string][]string{} // machine ids, by the secret's name
	l.survey.mu.Lock()
	for m := range v.Members() {
		for _, name := range leftoverSecrets(v, &m, l.survey.answers[m.ID].held) {
			holders[name] = append(holders[name], m.ID)
		}
	}
	l.survey.mu.Unlock()

	for name, ids := range holders {
		for chunk := range slices.Chunk(ids, fleet.MaxTaken) {
			take := fleet.TakeSecret{Name: name, Machines: chunk}
			if err := l.node.Propose(ctx, fleet.Command{Payload: take}); err != nil {
				return err
			}
		}
	}
	return nil
}

// saveLostRemovals commits the removals that machines have reported and the fleet lacks, so that later leaders know.
func (l *leader) saveLostRemovals(ctx context.Context) error {
	v := l.node.View()
	list := signers.Latest(v)

	for m := range v.Members() {
		l.survey.mu.Lock()
		held := l.survey.answers[m.ID].held
		l.survey.mu.Unlock()

		lost := lostRemovals(list, &m, held)
		lost = lost[:min(len(lost), fleet.MaxLostRemovals)]
		if alreadySaved := lostRemovals(list, &m, nil); len(lost) == len(alreadySaved) {
			continue
		}
		removals := fleet.SetLostRemovals{ID: m.ID, Fingerprints: lost}
		if err := l.node.Propose(ctx, fleet.Command{Payload: removals}); err != nil {
			return err
		}
	}
	return nil
}

// DescribeRecovery says what machines have that is newer than v. It is nil unless this node leads a recovered fleet.
func (s *Service) DescribeRecovery(v *fleet.View) *api.RecoveryStatus {
	l := s.leader.Load()
	if l == nil || !v.Recovered() {
		return nil
	}

	// A machine has reported once the leader also knows its latest attempt, which may have failed.
	holders, unreported := l.survey.holders(v)
	l.mu.Lock()
	for m := range v.Members() {
		if v.Rollout() != nil && l.isUnheardLocked(v, &m) {
			unreported[m.ID] = true
		}
	}
	l.mu.Unlock()

	// List a superseded secret even if no machine has reported it to this leader.
	for _, secret := range v.Secrets() {
		item := newerItem{api.NewerSecret, secret.Name}
		if secret.Superseded && holders[item] == nil {
			holders[item] = []string{}
		}
	}

	// The items that most machines have come first.
	kinds := []string{api.NewerRemovedSigner, api.NewerPush, api.NewerSecret, api.NewerLabel}
	items := slices.SortedFunc(maps.Keys(holders), func(a, b newerItem) int {
		return cmp.Or(
			cmp.Compare(len(holders[b]), len(holders[a])),
			cmp.Compare(slices.Index(kinds, a.kind), slices.Index(kinds, b.kind)),
			cmp.Compare(a.name, b.name),
		)
	})

	status := &api.RecoveryStatus{
		Newer: []api.NewerData{}, More: max(len(items)-maxNewer, 0), Unreported: len(unreported),
		Paused: v.Recovery().Paused, Takeover: v.Takeover(),
	}
	for _, item := range items[:min(len(items), maxNewer)] {
		newer := api.NewerData{Kind: item.kind, Name: item.name, Machines: len(holders[item])}
		if newer.Machines > 0 {
			newer.Example = v.NameOf(holders[item][0])
		}
		if item.kind == api.NewerSecret {
			secret, known := v.Secret(item.name)
			newer.NeedsSelector = !known || secret.Removed()
		}
		status.Newer = append(status.Newer, newer)
	}
	return status
}

// CheckResume fails while v may lack the removal of a signer: a restore is not confirmed yet, or a machine has reported
// such a removal. The pause must not end then, because a restored voter would take the old signer list, and trust that
// key again.
func (s *Service) CheckResume(v *fleet.View) error {
	if !v.Recovered() {
		return nil
	}
	if err := s.cfg.Signers.CheckRestoreConfirmed(); err != nil {
		return err
	}

	answers := new(survey) // A new leader takes commands before it has a survey. The state's reports count anyway.
	if l := s.leader.Load(); l != nil {
		answers = &l.survey
	}
	holders, _ := answers.holders(v)
	for item, ids := range holders {
		if item.kind == api.NewerRemovedSigner {
			return api.Refuse(
				"the recovered fleet lacks the removal of the signer "+item.name+", which "+v.NameOf(ids[0])+" reports",
				"If that key was never removed, the machine may be hacked, so remove the machine. "+
					"Otherwise run on the workstation that removed the key: pacectl trust --fleet")
		}
	}
	return nil
}

// recoveryWarning warns that machines have, or may have, newer data than the recovered fleet. Otherwise it returns "".
// "pacectl rollout resume" appends the text to its answer when it ends a pause, so each sentence starts with a space.
func (s *Service) recoveryWarning(v *fleet.View) (text string) {
	status := s.DescribeRecovery(v)
	if status == nil {
		return ""
	}

	if newer := status.Summary(); newer != "" {
		text += " Machines still have newer data than the fleet: " + newer + "."
	}
	// Mention the machines without an answer when the recovery's pause ends, and later only until the first push.
	if status.Unreported > 0 && (status.Paused || v.RecoveredSincePush()) {
		text += " " + display.Plural(status.Unreported, "machine has", "machines have") +
			" not reported since the recovery, and may have newer data, or a failure."
	}
	return text
}
