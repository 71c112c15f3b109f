package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
)

// ProposeTimeout limits a change that needs a majority of the voters.
const ProposeTimeout = 30 * time.Second

// Propose commits a command, which only the leader can do. A command without a time gets the present time.
// An operator's command gets the login of its request. After success, m.Status includes the change.
// An error that an operator can fix is a *wire.Error with a hint.
func (m *Manager) Propose(ctx context.Context, command fleet.Command) (fleet.Result, error) {
	status := m.Status()
	if !status.Leads() {
		return fleet.Result{}, m.NotLeader()
	}
	// This node may have lost the leadership and won it again. Work that is left over from the earlier term has a ctx
	// that has ended, and must not commit anything.
	if err := ctx.Err(); err != nil {
		return fleet.Result{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, ProposeTimeout)
	defer cancel()
	began := time.Now()
	if command.At == 0 { // Any change of a member may begin a wait, whose start the state must record.
		command.At = began.Unix()
	}
	if command.By != "" && command.Login == "" {
		command = command.WithLogin(api.SenderOf(ctx).Login)
	}
	result, err := status.Replica.Raft.Apply(ctx, command)
	m.Env.Metrics.Observe(metrics.ConsensusCommitSeconds, time.Since(began))

	// The Status has a copy of the fleet's state and of who leads. Update that copy now, before the caller reads it.
	statusIsStale := m.View() != status.Replica.View() || errors.Is(err, consensus.ErrNotLeader)
	if statusIsStale {
		m.Refresh()
	}

	if err != nil {
		return result, m.explainFailure(status, err)
	}
	if result.Err != "" {
		return result, api.Refuse(result.Err, result.Hint)
	}
	return result, nil
}

// explainFailure turns the error of a proposal into advice for the operator, if there is any.
func (m *Manager) explainFailure(status *Status, err error) error {
	// After these two errors, the other voters may have the command, and may still commit it.
	mayCommit := errors.Is(err, consensus.ErrLeadershipLost) || errors.Is(err, consensus.ErrTimeout)
	othersMayCommit := func() bool { return mayCommit && len(status.OtherVoters()) > 0 }
	switch {
	case status.Replica.WriteErr() != nil && !othersMayCommit():
		// Report this voter's disk only if the command has certainly failed. Otherwise a case below says that the
		// change may still take effect.
		return m.cannotWrite(status.Replica.WriteErr())
	case errors.Is(err, consensus.ErrNotLeader), errors.Is(err, consensus.ErrClosed):
		return m.NotLeader()
	case errors.Is(err, fleet.ErrFormatHeldBack):
		oldest := status.NameOf(status.Fleet.OutdatedMember())
		return api.Refuse(oldest+" runs a version that is too old for this change",
			"Upgrade "+oldest+" first. To see all versions, run: pacectl machines")
	case errors.Is(err, consensus.ErrLeadershipLost), mayCommit && !m.Status().Leads():
		return api.Busy("the leader changed before the voters answered; the change may still take effect",
			"Check the result before you try again: pacectl status")
	case errors.Is(err, consensus.ErrTimeout):
		return api.Busy(fmt.Sprintf("no majority of the fleet's %d voters answered within %s; "+
			"the change may still take effect", len(m.Status().QuorumVoters()), ProposeTimeout), QuorumHint)
	}
	return err
}
