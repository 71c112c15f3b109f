package api

import (
	"pace-node/internal/fleet"
	"pace-node/internal/signed"
)

// History is the output of "pacectl history".
type History struct {
	V int `json:"v"`
	// Pushes has the last ten, newest first. If the last one's number is above 1, older pushes were dropped.
	Pushes []Pushed `json:"pushes"`
}

// Pushed describes one push, as the leader has recorded it.
type Pushed struct {
	Number int    `json:"number"` // counts the fleet's pushes, from 1
	Bundle string `json:"bundle"` // such as "20261224-140205"
	At     int64  `json:"at"`     // when it was signed, in Unix seconds
	Signer string `json:"signer"` // the key's fingerprint
	fleet.Origin

	// Outcome is "rolling out", "staged", "finished", "incomplete", "stopped" or "replaced".
	Outcome  PushOutcome `json:"outcome,omitempty"`
	Machines int         `json:"machines"` // how many have it now
}

// PushOutcome is how the rollout of a push has ended.
type PushOutcome string

// The outcomes of a push.
const (
	PushRollingOut PushOutcome = "rolling out"
	PushStaged     PushOutcome = "staged"     // it is only for some machines, until an operator extends it
	PushFinished   PushOutcome = "finished"   // every online machine has it, apart from held and skipped ones
	PushIncomplete PushOutcome = "incomplete" // the rollout has ended, but some of those machines lack it
	PushStopped    PushOutcome = "stopped"    // by failures
	PushReplaced   PushOutcome = "replaced"   // by the next push, before it had finished
)

// PushRef names a push of the History.
type PushRef struct {
	Number int `json:"number"`
}

// Signature is the signed header of a bundle file, without the archive. signed.ReadHeader reads it.
type Signature struct {
	Header []byte `json:"header"`
}

// RollbackRequest pushes an earlier push again.
type RollbackRequest struct {
	Number int    `json:"number"`
	Header []byte `json:"header"` // a new Signature for the same archive
	fleet.Policy
}

// FilesRequest selects a page of a FileList.
type FilesRequest struct {
	Skip int `json:"skip"` // how many files
}

// FileList is one page of the newest bundle's files.
type FileList struct {
	Serial int64         `json:"serial"`
	Total  int           `json:"total"`
	Files  []signed.File `json:"files"`
}

// PushPreview is the output of "pacectl push --dry-run". It compares a folder with the newest bundle.
// Names use forward slashes, and a folder's name ends with one.
type PushPreview struct {
	V       int      `json:"v"`
	Added   []string `json:"added"`
	Changed []string `json:"changed"` // in content, mode or target
	Removed []string `json:"removed"`
	Ignored []string `json:"ignored"` // by git or --exclude

	LacksCommit string `json:"lacks_commit,omitempty"` // the fleet's commit, if the checkout lacks it
}
