package api

import (
	"pace-node/internal/fleet"
	"pace-node/internal/rollout/plan"
)

// PushRequest starts the upload of a bundle with its Index, or continues it with the WantedPart.
// Once the leader has the whole file, it starts the rollout.
type PushRequest struct {
	Bundle fleet.Bundle `json:"bundle"`
	Index  []byte       `json:"index,omitempty"` // the file's chunks; see docs/protocol.md
	Offset int64        `json:"offset,omitempty"`
	Part   []byte       `json:"part,omitempty"`
	fleet.Policy
}

// WantedPart is what the leader needs next of a bundle file, in bytes. The size 0 means that the rollout has started.
type WantedPart struct {
	Offset int64 `json:"offset"`
	Size   int64 `json:"size"`
	Left   int64 `json:"left"` // all that it still needs
}

// Rollout describes the newest bundle. Each machine's state is in MemberStatus.Configuration.
type Rollout struct {
	Bundle      string `json:"bundle"`  // such as "20261224-140205"
	Serial      int64  `json:"serial"`  // from the bundle's signed header
	Started     int64  `json:"started"` // Unix seconds
	SoakMS      int64  `json:"soak_ms"`
	MaxFailures int    `json:"max_failures"`
	Batch       int    `json:"batch"` // the most learners that apply at once

	History []Pushed `json:"history"` // as in History.Pushes; the first one is this bundle

	Stage *Stage `json:"stage,omitempty"` // absent if the bundle is for all machines

	// Progress is "canaries", "learners", "voters", "done", "staged", "waiting", "deferred", "stopped" or "paused".
	Progress plan.Progress `json:"progress"`
	Paused   bool          `json:"paused"`           // the progress is "stopped" or "paused"
	Done     bool          `json:"done"`             // every available machine has had an attempt, even if some failed
	Why      string        `json:"why,omitempty"`    // what the rollout, or one group, waits for
	Remedy   string        `json:"remedy,omitempty"` // the command that helps
	Canary   string        `json:"canary,omitempty"` // the first canary's name; empty until one is chosen

	// Settling is set while it is not known which machines are online: the leader is new, or did not answer.
	Settling bool `json:"settling,omitempty"`

	Untouched int `json:"untouched"` // how many machines have not run the bundle
	// Attempts lists the canaries and voters that got the bundle, and the learners that apply it now. Oldest first.
	Attempts []RolloutAttempt `json:"attempts,omitempty"`

	Repair bool `json:"repair"` // the bundle was pushed with --repair
	// Suspended lists the groups that are not repaired for now.
	Suspended []SuspendedGroup `json:"repairs_suspended,omitempty"`

	// Sites lists the sites that wait for their link, with the most bytes left first.
	Sites []RolloutSite `json:"sites,omitempty"`
}

// RolloutSite is a group of machines that wait for the bundle to cross the link that they share.
type RolloutSite struct {
	Name     string `json:"name"`               // a subnet, the address of a NAT, or the value of the label "site"
	Machines int    `json:"machines"`           // how many wait
	Left     int64  `json:"left"`               // at most how many bytes must still cross the link
	Isolated bool   `json:"isolated,omitempty"` // its machines cannot reach each other, so each needs its own copy
}

// Stage describes the machines that the newest bundle is limited to.
type Stage struct {
	// Selectors has the words of --only, and then those of each extension. A machine must match one of them.
	Selectors []fleet.Stage `json:"selectors"`
	Machines  int           `json:"machines"`       // how many match
	Outside   int           `json:"outside"`        // how many do not
	Kept      int           `json:"kept,omitempty"` // the push that those keep; absent if none has finished
}

// ExtendRequest adds machines to the open stage.
type ExtendRequest struct {
	Serial int64       `json:"serial"` // of the staged bundle
	Stage  fleet.Stage `json:"stage"`
}

// RolloutAttempt is one machine's attempt at the newest bundle.
type RolloutAttempt struct {
	ID       string `json:"id"`
	Group    string `json:"group"` // such as "debian/amd64 role=web"
	Canary   bool   `json:"canary,omitempty"`
	Rebooted bool   `json:"rebooted,omitempty"`
}

// RolloutStatus is the output of "pacectl rollout".
type RolloutStatus struct {
	V        int              `json:"v"`
	View     View             `json:"view"`
	Paused   bool             `json:"paused"`            // by an operator, or stopped by failures
	Rollout  *Rollout         `json:"rollout,omitempty"` // absent if no bundle was pushed
	Machines []RolloutMachine `json:"machines"`
}

// RolloutMachine is the part of a MemberStatus that is about its configuration.
type RolloutMachine struct {
	ID       string     `json:"id"`
	Name     string     `json:"name"`
	State    plan.State `json:"state,omitempty"`
	Why      string     `json:"why,omitempty"`
	Activity string     `json:"activity,omitempty"`
	Repair   *Repair    `json:"repair,omitempty"`
	Bundle   string     `json:"bundle,omitempty"`

	OutsideStage bool `json:"outside_stage,omitempty"`
}

// Witnessed says which of a voter's ports another machine has just reached over new connections.
type Witnessed struct {
	FleetPort bool   `json:"fleet_port"`
	RaftPort  bool   `json:"raft_port"`
	Revision  uint64 `json:"revision"` // of the witness's state
}
