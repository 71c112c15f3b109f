package api

import (
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/fleet"
)

const (
	// MaxRunMachines limits RunRequest.Machines, and with it the leader's memory.
	MaxRunMachines = 128
	// RunOutputBudget is how many bytes of output fit into a RunAnswer. Each machine has an equal share.
	RunOutputBudget = 600 << 10
	// FolderPartTimeout is how long the leader waits for a machine to take one part of a folder.
	FolderPartTimeout = 2 * time.Minute
)

// RunRequest has the leader pass an order on to machines. It is safe to repeat. After a refusal, nothing was sent.
// The leader adds a signed command to the audit log before any machine gets it.
type RunRequest struct {
	Order    executor.CommandOrder `json:"order"`
	Machines []string              `json:"machines"` // ids
	// Proof is the signed command, if Order lacks it. A limited login gets no result without it.
	Proof string `json:"proof,omitempty"`
	// Token shows that a limited login has made the command, and has not copied it from one of its machines.
	// Its signed.StopDigest is the token that stops the command. No machine gets it.
	Token string `json:"token,omitempty"`
}

// RunAnswer has one reply for each machine of a RunRequest, in the same order.
type RunAnswer struct {
	Replies []RunReply `json:"replies"`
}

// RunReply is a machine's result, or why there is none.
type RunReply struct {
	Result   executor.CommandResult `json:"result,omitzero"`
	TooLarge bool                   `json:"too_large,omitempty"` // the output is left out; ask for fewer machines
	Offline  bool                   `json:"offline,omitempty"`   // the order was not sent
	NoAnswer string                 `json:"no_answer,omitempty"` // the order may have arrived
}

// FolderRequest has the leader send machines more of a folder that it got with UploadFolder. It is safe to repeat.
type FolderRequest struct {
	Folder   fleet.Bundle `json:"folder"`            // the archive's digest and size
	Machines []string     `json:"machines"`          // ids; at most MaxRunMachines
	Discard  bool         `json:"discard,omitempty"` // send nothing, and delete the leader's copy
}

// FolderAnswer has one reply for each machine of a FolderRequest, in the same order.
type FolderAnswer struct {
	Missing bool          `json:"missing,omitempty"` // the leader does not have the folder, so there are no replies
	Replies []FolderReply `json:"replies"`
}

// FolderReply says how far one machine's copy of a folder is. The zero value means that others came first.
type FolderReply struct {
	Parts     int    `json:"parts,omitempty"` // how many the leader has sent for this request
	Delivered bool   `json:"delivered,omitempty"`
	Offline   bool   `json:"offline,omitempty"`
	NoAnswer  string `json:"no_answer,omitempty"` // a failure that may be transient
	Refusal   string `json:"refusal,omitempty"`   // a lasting failure
}

// RunOutcome says how a run ended on one machine.
type RunOutcome string

// The outcomes, in display order.
const (
	RunSucceeded RunOutcome = "succeeded"
	RunFailed    RunOutcome = "failed"
	RunUnknown   RunOutcome = "unknown" // the command may have run
	RunSkipped   RunOutcome = "not run"
)

// RunReport is the output of "pacectl run".
type RunReport struct {
	V        int          `json:"v"`
	Command  []string     `json:"command"`
	Machines []RunMachine `json:"machines"` // all that were selected
}

// RunMachine is the result of a run on one machine.
type RunMachine struct {
	ID        string     `json:"id"`
	Name      string     `json:"name"`
	Outcome   RunOutcome `json:"outcome"`             // "succeeded", "failed", "unknown" or "not run"
	Reason    string     `json:"reason,omitempty"`    // why it did not succeed
	ExitCode  *int       `json:"exit_code,omitempty"` // absent unless the command exited
	Output    string     `json:"output"`              // the last 64 KiB of stdout and stderr
	Truncated bool       `json:"truncated,omitempty"` // the command printed more
}
