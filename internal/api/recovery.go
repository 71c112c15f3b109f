package api

import "pace-node/internal/planner"

// This file has the documents about saving and recovering the fleet's state.

// BackupState is the fleet's state in a backup.
type BackupState struct {
	Revision uint64
	State    []byte
}

// RecoverySurvey says which machines follow the voter that has recovered the fleet.
// It is what "pacectl recover --confirm" prints. That command signs a confirmation, which tells all machines to follow
// that voter.
type RecoverySurvey struct {
	V       int    `json:"v"`
	FleetID string `json:"cluster"`
	Name    string `json:"name"` // of the voter
	// TakesBack says that the confirmation undoes an earlier recovery. Say the voter alder has followed birch's
	// recovery by mistake, and is now a learner. Confirming alder's key makes alder a voter again, with its old state.
	TakesBack  bool  `json:"takes_back,omitempty"`
	LeadsForMS int64 `json:"leads_for_ms"` // for how long machines have been able to find it

	Machines   int             `json:"machines"`
	Following  int             `json:"following"`
	Offline    int             `json:"offline"`
	Unapproved int             `json:"unapproved"` // join requests that wait; anybody can send one
	Behind     []MachineBehind `json:"behind"`     // members that are connected, but do not follow
	// Conflicting has the machines outside the recovered fleet that still have a leader, or that are voters with a
	// newer state.
	// Their fleet may be the better one to keep.
	Conflicting []ConflictingMachine `json:"conflicting"`

	// pacectl adds these four when the machines have followed.
	Paused      bool              `json:"paused,omitempty"`        // whether the rollout is paused
	RowsInDoubt bool              `json:"rows_in_doubt,omitempty"` // whether "pacectl inventory" must run again
	Recovery    *RecoveryStatus   `json:"recovery,omitempty"`
	Stopped     []planner.Verdict `json:"stopped,omitempty"` // the changes that failures have stopped

	// Confirmations has the confirmations that the machines have saved, beginning with that of the answering machine.
	// The node passes them on without verifying their signatures.
	Confirmations []string `json:"confirmations,omitempty"`
}

// ConflictingMachine is a machine outside the recovered fleet, whose own fleet may be the better one to keep.
type ConflictingMachine struct {
	Name  string `json:"name"`
	Why   string `json:"why"`
	Votes bool   `json:"votes,omitempty"` // it is a voter in its own fleet
}

// RecoverPreview says what a recovery on this machine would do. It answers PreviewRecovery.
type RecoverPreview struct {
	FleetID string         `json:"cluster"`
	Voters  []RecoverVoter `json:"voters"`  // without this machine
	Members int            `json:"members"` // including this machine
	Lost    []string       `json:"lost"`    // what may be lost, in sentences
}

// BackupPart is one part of the fleet's state. It answers GetBackupPart.
type BackupPart struct {
	Revision uint64 `json:"revision"`
	Total    uint64 `json:"total"` // size of all parts, in bytes
	Offset   uint64 `json:"offset"`
	Bytes    []byte `json:"bytes"` // base64
}

// RecoverVoter is a voter that a recovery would demote.
type RecoverVoter struct {
	Machine Machine `json:"machine"`
	HeardMS *int64  `json:"heard_ms"` // null: unknown
}
