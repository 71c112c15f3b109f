package fleet

import "slices"

// This file keeps the failures of new machines from adding up, in a fleet whose machines come and go.
// A few first boots always fail, and such a machine is thrown away. So it never ends its failure by a success.
//
// A newcomer is a learner that has joined after a push, and has never had a bundle. The machines that a push finds in
// the fleet are no newcomers to it. So a fleet's first push still stops at its limit of failures.

// maxWorked limits Rollout.Worked. The oldest entry makes room, and returns with its next success.
const maxWorked = 256

// WorkedIn says that a label or secret has once worked in a group. It outlives the group's machines.
// It only decides what a newcomer's failure counts against, and never replaces a canary.
type WorkedIn struct {
	Change Change `json:"change"`
	Group  string `json:"group"`
}

func (m *Member) isNewcomerTo(push *Push) bool {
	return m.Role == RoleLearner && m.Deployment.JoinedAfter >= push.Number
}

func (c Change) isLabelOrSecret() bool { return c.Kind == OfLabel || c.Kind == OfSecret }

// isFailedNewcomer reports whether m is a newcomer that has failed, and not as a canary. The machine itself is then the
// likely cause, so its failures say nothing about later changes.
func (r *Rollout) isFailedNewcomer(m *Member) bool {
	isNewcomer := m.Role == RoleLearner && m.Deployment.JoinedAfter != 0
	failedAsCanary := func(f Failure) bool { return f.ID == m.ID && f.Stops != StopsNobody }
	return isNewcomer && len(m.Deployment.FailedWith) > 0 && !slices.ContainsFunc(r.Failures, failedAsCanary)
}

// hasWorkedInGroup reports whether a part of a newcomer's attempt is a label or secret that has worked in its group.
// The newcomer's failure does not count against such a part, because no later push would end that stop.
func (r *Rollout) hasWorkedInGroup(d *Deployment, part Part) bool {
	switch {
	case !part.isLabelOrSecret():
		return false
	case !part.IsCanary():
		return true
	}

	// No machine of the group runs it now. A past success is enough if the push's own stop protects the next machine.
	stopsPush := slices.ContainsFunc(d.Carried, func(p Part) bool { return p.Kind == OfPush && p.IsCanary() })
	return stopsPush && slices.Contains(r.Worked, WorkedIn{part.Change, d.Group})
}

// hasWorkedOnEarlierDisk reports whether c is a label or secret that m has applied before it was re-imaged.
// m may be the only machine with c. A failed first boot would then stop c, and keep all later disks from their bundle.
func (m *Member) hasWorkedOnEarlierDisk(c Change) bool {
	return c.isLabelOrSecret() && max(m.Relabeled, c.Number) < m.Deployment.ProvenAt
}

// provenUntil returns ProvenAt for the disk that replaces d's at this revision.
func (d *Deployment) provenUntil(revision uint64) uint64 {
	if d.Push == 0 || slices.ContainsFunc(d.Pending, Change.isLabelOrSecret) {
		return d.ProvenAt
	}
	return revision
}

// addWorked records the labels and secrets of an attempt that has succeeded.
func (r *Rollout) addWorked(d *Deployment) {
	for _, part := range d.Carried {
		success := WorkedIn{part.Change, d.Group}
		if part.isLabelOrSecret() && !slices.Contains(r.Worked, success) {
			// Earlier views share the slice, so append must copy it.
			r.Worked = append(slices.Clip(r.Worked), success)
		}
	}
	r.Worked = r.Worked[max(0, len(r.Worked)-maxWorked):]
}

// noteFirstSuccess forgets the failures of newcomers and of removed machines, with the changes that a machine of their
// group has just applied from scratch. A canary's or voter's failure stays.
func (tx *transaction) noteFirstSuccess(r *Rollout, d *Deployment) {
	ends := func(f Failure) bool {
		isAlike := f.Group == d.Group && d.Carries(f.Change)
		isNewOrGone := f.Newcomer || tx.members.get(f.ID) == nil
		return isAlike && isNewOrGone && f.Stops == StopsNobody
	}
	tx.endStop(r, r.stopping(ends), nil)
	r.forget(ends)
}

// noteNewDisk says that the failures with this id are those of a pool's earlier disk. Like those of a removed machine,
// they stay until a new machine of their group succeeds. isReimaged is false if the name returns after its removal.
//
// A re-image alone must end no stop, because the change may be what has destroyed the old disk.
func (tx *transaction) noteNewDisk(id string, isReimaged bool) {
	r := tx.editRollout() // This also cancels a grant that was planned for the old disk.
	if r == nil {
		return
	}
	for i := range r.Failures {
		if failure := &r.Failures[i]; failure.ID == id {
			failure.Newcomer = true
			failure.Reimaged = isReimaged
		}
	}
}

// IsRetriedBy reports whether m is the new disk of the machine that has failed, and has no result of its own yet.
func (f *Failure) IsRetriedBy(m *Member) bool {
	hasResult := m.Deployment.Push != 0 || len(m.Deployment.FailedWith) > 0
	return f.Reimaged && f.ID == m.ID && !hasResult
}
