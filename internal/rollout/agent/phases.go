package agent

import (
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
)

// phases maps each phase of an attempt to a state and an activity. A machine tracks the detailed phase itself.
// The leader commits only the coarser state, which means that it writes the state to all voters.
//
// Most phases share the state AttemptRunning, so moving between them costs no commit.
// "pacectl status" tells those phases apart by their activity, which is a phrase for people.
var phases = map[messages.Phase]struct {
	state    fleet.AttemptState
	activity string
}{
	messages.Idle:              {fleet.NoAttempt, ""},
	messages.Asking:            {fleet.AttemptRunning, "running ready"},
	messages.Applying:          {fleet.AttemptRunning, "applying the bundle"},
	messages.Rebooting:         {fleet.AttemptRunning, "rebooting"},
	messages.Reconnecting:      {fleet.AttemptRunning, "waiting for its network after a restart"},
	messages.Confirming:        {fleet.AttemptRunning, "testing new connections"},
	messages.Checking:          {fleet.AttemptRunning, "waiting for check to pass"},
	messages.Soaking:           {fleet.AttemptRunning, "soaking"},
	messages.Reconfirming:      {fleet.AttemptRunning, "testing new connections"},
	messages.Reverting:         {fleet.AttemptRunning, "reverting"},
	messages.RebootingToRevert: {fleet.AttemptRunning, "reverting"},
	messages.Deferred:          {fleet.AttemptDeferred, ""},
	messages.NeedsReboot:       {fleet.AttemptNeedsReboot, ""},
	messages.Applied:           {fleet.AttemptApplied, ""},
	messages.Failed:            {fleet.AttemptFailed, ""},
}

// attemptState returns the state that the leader commits for a machine's status.
func attemptState(status executor.Status) fleet.AttemptState {
	phase, known := phases[status.Phase]
	switch {
	case !known:
		// The status comes from the executor. During an upgrade, the executor may be newer
		// than this node, and report a new phase. Assume that the attempt still runs.
		return fleet.AttemptRunning
	case phase.state == fleet.AttemptFailed && status.CutOff && status.RevertError == "":
		// The attempt failed its network test. If the revert has failed too, it counts as an ordinary failure instead.
		return fleet.AttemptCutOff
	}
	return phase.state
}

// Activity says what a machine does in a phase, such as "rebooting". It returns "" if no attempt runs.
func Activity(phase messages.Phase) string { return phases[phase].activity }
