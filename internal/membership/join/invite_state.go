package join

import (
	"context"
	"slices"

	"pace-node/internal/format/identity"
	"pace-node/internal/membership/invite"
	"pace-node/internal/util/async"
)

// inviteState owns what this machine remembers about its invite: whether a task is redeeming it, and which join
// requests it forbids. Without an invite, it forbids none.
//
// The caller of a method holds Finder.mu, so that this state and formation's pin change together.
// Only retryNow and retryRequested need no lock.
type inviteState struct {
	cancel context.CancelFunc // ends the task that redeems the invite; nil if there is no such task
	retry  async.Signal       // ends that task's pause between two attempts

	// unconfirmed has the invite's keys that may no longer belong to a voter. They get no join request, because a node
	// that runs from a former voter's old disk could approve this machine, even without the invite's secret.
	unconfirmed []identity.PublicKey

	// labelsPending is set while the invite has labels, and the fleet has not accepted it. Nobody gets a join request
	// meanwhile, because an operator's approval would not assign those labels. "pacectl join" has already saved them
	// in the executor's files, so scripts would see labels that the fleet does not know.
	labelsPending bool
}

func newInviteState() *inviteState { return &inviteState{retry: make(async.Signal, 1)} }

// restrict forbids the join requests that must wait until the voters of inv have answered.
func (s *inviteState) restrict(inv *invite.Invite) {
	s.unconfirmed = keysToConfirm(inv)
	s.labelsPending = len(inv.Labels) > 0
}

// replaceTask returns the context for a task that redeems an invite. It cancels any earlier task.
func (s *inviteState) replaceTask(parent context.Context) context.Context {
	if s.redeeming() {
		s.cancel()
	}

	ctx, cancel := context.WithCancel(parent)
	s.cancel = cancel
	return ctx
}

// reset cancels the task, which must exist, and allows all join requests again.
func (s *inviteState) reset() {
	s.cancel()
	s.cancel = nil
	s.unconfirmed = nil
	s.labelsPending = false
}

// redeeming reports whether an invite is in use, which it is from replaceTask until reset.
func (s *inviteState) redeeming() bool { return s.cancel != nil }

// noteVoters records what the invite's voters have said about each other.
func (s *inviteState) noteVoters(check voterCheck) { s.unconfirmed = check.disowned }

// noteAccepted records that the fleet has accepted the invite, and with it the labels.
func (s *inviteState) noteAccepted() { s.labelsPending = false }

// hasPendingLabels reports whether the invite has labels that the fleet has not accepted yet.
func (s *inviteState) hasPendingLabels() bool { return s.labelsPending }

// checkRequest fails if the invite forbids a join request to the machine with key.
func (s *inviteState) checkRequest(key identity.PublicKey) error {
	if slices.Contains(s.unconfirmed, key) {
		s.retryNow() // Discovery may have found this voter at a new address.
		return errUnconfirmed
	}
	if s.labelsPending {
		return errLabelsPending
	}
	return nil
}

// retryNow asks the task for its next attempt, without the backoff.
func (s *inviteState) retryNow() { s.retry.Send() }

// retryRequested returns the channel on which the task hears of retryNow.
func (s *inviteState) retryRequested() <-chan struct{} { return s.retry }
