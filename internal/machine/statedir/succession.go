package statedir

import (
	"maps"
	"slices"

	"pace-node/internal/format/identity"
)

// Succession says which voter this machine follows after a recovery. It is part of the Record, the machine's saved
// membership, and is cleared when that membership ends. Package membership/succession has the rules.
//
// If most voters are lost, a recovery makes one machine, say birch, the only voter. The other machines do not follow
// birch on its word. An operator signs a confirmation that names birch's key, and they save that key as VoterToFollow.
type Succession struct {
	// Confirmation is the newest signed.Confirmation, or "". Signers is the fleet's list of trusted signing keys, as
	// it arrived with that confirmation. This machine passes both on to the machines that ask for them.
	Confirmation string   `json:"confirmation,omitempty"`
	Signers      []string `json:"confirmation_signers,omitempty"`

	// VoterToFollow is set until this machine follows the key that an operator has named.
	VoterToFollow *VoterToFollow `json:"voter_to_follow,omitempty"`
	// Unapproved says that the recovered fleet does not know this machine. The machine no longer follows its old
	// voters, and waits until its join request is approved.
	Unapproved bool `json:"unapproved,omitempty"`
	// FormerVoter is set while this learner keeps the fleet's state and the secrets that it had as a voter.
	// It keeps them so that the operator can still go back to that state.
	FormerVoter *FormerVoter `json:"former_voter,omitempty"`
	// FormerLabels are this machine's labels from before it followed the recovery. The recovered fleet may lack them.
	FormerLabels FormerLabels `json:"former_labels,omitzero"`
	// FormerAddresses are where the voters were before the latest recoveries. A voter may return there.
	FormerAddresses []string `json:"former_addresses,omitempty"`

	// RestoredAt is when this machine was restored from a backup, in Unix seconds. It is 0 again once an operator has
	// resumed the rollout. Until then, the machine distrusts what the backup says about signers and confirmations.
	RestoredAt int64 `json:"restored_at,omitempty"`
	// ResumedEarly says that the rollout was resumed before the restore was confirmed, and has not been paused since.
	ResumedEarly bool `json:"resumed_early,omitempty"`

	Loss Loss `json:"loss,omitzero"`
}

// Loss is what a voter knows about changes that the fleet has lost, as when the only voter returns to a snapshot.
type Loss struct {
	// Since is the revision at the only voter's earliest start after which not all members have followed it.
	// The disk may have returned to a snapshot at that start. It is 0 if there is no such start.
	Since uint64 `json:"since,omitempty"`
	// Absent has the members that have not followed the only voter since one of its starts, by id. The value is the
	// revision at that start. A member with a higher revision proves a loss, however often the voter has restarted.
	Absent map[string]uint64 `json:"absent,omitempty"`
	// AbsentTerm is raft's term when Absent was last known to be right. Each start of an only voter begins a new term.
	AbsentTerm uint64 `json:"absent_term,omitempty"`

	// These two come from the fleet's state, which forgets them in formats 1 and 2.
	Paused    bool     `json:"paused,omitempty"`    // the rollout is paused because of the loss
	Witnesses []string `json:"witnesses,omitempty"` // the sorted ids of the members that have caused such a pause
}

// VoterToFollow names the voter that this machine must follow, by that voter's machine key.
// A signed confirmation sets it, or an administrator sets it by hand with "pacectl recover --follow".
type VoterToFollow struct {
	Key       identity.PublicKey `json:"key"`
	Confirmed bool               `json:"confirmed,omitempty"` // set by a confirmation, and not by hand
	Endpoints []string           `json:"endpoints,omitempty"` // where that voter may be; only hints
}

// FormerVoter says how recent the fleet's state in FormerVoterDir is.
type FormerVoter struct {
	Epoch    uint64 `json:"epoch"`    // counts the fleet's recoveries
	Revision uint64 `json:"revision"` // counts the changes to the state
}

// FormerLabels are a machine's labels in a state that it has given up.
type FormerLabels struct {
	Revision uint64            `json:"revision"` // of that state
	Labels   map[string]string `json:"labels,omitempty"`
}

// clone returns a deep copy.
func (s Succession) clone() Succession {
	if s.VoterToFollow != nil {
		s.VoterToFollow = new(*s.VoterToFollow)
		s.VoterToFollow.Endpoints = slices.Clone(s.VoterToFollow.Endpoints)
	}
	if s.FormerVoter != nil {
		s.FormerVoter = new(*s.FormerVoter)
	}
	s.FormerLabels.Labels = maps.Clone(s.FormerLabels.Labels)
	s.Loss.Absent = maps.Clone(s.Loss.Absent)
	s.Loss.Witnesses = slices.Clone(s.Loss.Witnesses)
	s.Signers = slices.Clone(s.Signers)
	s.FormerAddresses = slices.Clone(s.FormerAddresses)
	return s
}
