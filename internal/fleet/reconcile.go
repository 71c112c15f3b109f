package fleet

import (
	"maps"
	"slices"
	"time"
)

// PromotionPatience is how long a leader works on a promotion before it gives up.
const PromotionPatience = 10 * time.Minute

// Seat is a member's status in raft's configuration.
type Seat uint8

// Statuses.
const (
	SeatNone     Seat = iota
	SeatNonvoter      // receives the log, but does not vote
	SeatVoter
)

// SeatReport is a member's own report on its promotion.
type SeatReport struct {
	Open     bool   `json:"open"`           // its consensus port is open
	Said     string `json:"said,omitempty"` // why the port is not open
	Endpoint string `json:"endpoint"`       // of that port
	Counted  uint64 `json:"counted"`        // its revision in raft's log
	Followed uint64 `json:"followed"`       // its revision as a learner
}

// Progress is how far a promotion has come.
type Progress uint8

// Stages of a promotion.
const (
	ProgressNone      Progress = iota
	ProgressListening          // the consensus port is open, but the log is behind
	ProgressCaughtUp
	ProgressStalled // the promotion has timed out
)

// ProgressOf evaluates a report, which is nil if the member did not answer.
func ProgressOf(r *SeatReport, waited time.Duration) Progress {
	open := r != nil && r.Open
	switch {
	case open && r.Counted > 0 && r.Counted >= r.Followed:
		return ProgressCaughtUp
	case waited >= PromotionPatience:
		return ProgressStalled
	case open:
		return ProgressListening
	}
	return ProgressNone
}

// ReconcileStep is one change that brings raft's configuration and the roles closer together.
type ReconcileStep uint8

// Steps, from least to most urgent.
const (
	StepNone        ReconcileStep = iota
	StepAddNonvoter               // add the member to raft, without a vote
	StepWithdraw                  // give up the promotion: commit RoleLearner
	StepMakeVoter                 // give it a vote
	StepFinish                    // remove it from the fleet
	StepRemoveSeat                // remove it from raft
	StepHandOver                  // hand over leadership, so that the next leader can remove this one
	StepRecordVoter               // finish the promotion: commit RoleVoter
)

// ReconcileInput is what the leader knows.
type ReconcileInput struct {
	View     *View
	Self     string
	Seats    map[string]Seat     // raft's configuration
	Progress map[string]Progress // of the members that Promoting returns
}

// Reconcile returns the most urgent step, and the member that it applies to. On a tie, the lowest id wins.
func Reconcile(in ReconcileInput) (step ReconcileStep, id string) {
	candidates := slices.Collect(maps.Keys(in.Seats))
	for m := range in.View.members.nonLearners.all() {
		candidates = append(candidates, m.ID)
	}
	slices.Sort(candidates)
	for _, candidate := range candidates {
		if s := in.stepFor(candidate); s > step {
			step, id = s, candidate
		}
	}
	return step, id
}

func (in *ReconcileInput) stepFor(id string) ReconcileStep {
	m, _ := in.View.Member(id)
	status, progress := in.Seats[id], in.Progress[id]
	shouldVote := m.Role == RoleVoter || m.Role == RoleVoterPending
	ready := progress == ProgressListening || progress == ProgressCaughtUp
	switch {
	case m.Role == RoleVoterPending && status == SeatVoter:
		return StepRecordVoter
	case id == in.Self && !shouldVote && status == SeatVoter:
		return StepHandOver
	case id == in.Self:
		return StepNone
	case !shouldVote && status != SeatNone:
		return StepRemoveSeat
	case m.Role == RoleLeaving:
		return StepFinish
	case m.Role == RoleVoterPending && progress == ProgressStalled:
		return StepWithdraw
	case status == SeatNonvoter && progress == ProgressCaughtUp:
		return StepMakeVoter
	case shouldVote && status == SeatNone && ready && catchingUp(in.Seats) == "":
		return StepAddNonvoter
	}
	return StepNone
}

// catchingUp returns the first member that is in raft without a vote, or "". Members are promoted one at a time.
func catchingUp(config map[string]Seat) (first string) {
	for id, status := range config {
		if status == SeatNonvoter && (first == "" || id < first) {
			first = id
		}
	}
	return first
}

// Promoting returns the members that should vote but do not yet. waits marks those that wait for another promotion.
func Promoting(v *View, self string, config map[string]Seat) (ids []string, waits map[string]bool) {
	waits = map[string]bool{}
	busy := catchingUp(config)
	for m := range v.members.nonLearners.all() {
		if m.Role != RoleLeaving && config[m.ID] != SeatVoter && m.ID != self {
			ids = append(ids, m.ID)
			waits[m.ID] = busy != "" && busy != m.ID
		}
	}
	return ids, waits
}
