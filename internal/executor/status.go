package executor

import (
	"time"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/terms"
)

// Status describes this machine's last attempt. It survives restarts. Each error is one line of at most 400 bytes.
type Status struct {
	Phase     messages.Phase `json:"phase"`
	Attempt   int64          `json:"attempt"`    // its number in the journal, which is the machine's history
	AttemptID string         `json:"attempt_id"` // from the Request
	Baseline  uint8          `json:"baseline"`   // from the Request
	Fleet     string         `json:"fleet"`
	Serial    int64          `json:"serial"`   // the bundle's signed version number
	Rebooted  bool           `json:"rebooted"` // during the attempt, for any reason
	Output    string         `json:"output"`   // the last 4 KiB of stdout and stderr; may contain control characters
	// Seconds is how long the machine has worked on the attempt, with its reboots. Time spent Deferred does not count.
	Seconds int64 `json:"seconds,omitempty"`

	Push         int `json:"push,omitempty"`          // from the Request
	PreviousPush int `json:"previous_push,omitempty"` // the push to which the machine would revert
	// Carried is from the Request too. A leader that has lost the attempt in a recovery needs it.
	Carried []terms.Change `json:"carried,omitempty"`

	// Error says why the attempt failed or is deferred, or why the machine did not reboot.
	// The reason for a deferral is only for administrators, because it may be the last line of ready.
	Error       string `json:"error"`
	BeforeApply bool   `json:"before_apply"` // apply has not started, so nothing was changed
	Repair      bool   `json:"repair"`       // the attempt applies the current bundle again, and never reverts
	CutOff      bool   `json:"cut_off"`      // the attempt failed because the node's network test did not pass
	Reverted    bool   `json:"reverted"`     // files were put back, or undo or the previous apply ran; none failed
	RevertError string `json:"revert_error"` // why reverting failed
	// Interrupted means that the machine may have half of a bundle. A reboot has cut apply short, and the ready script
	// has then said "not now" to running apply again. Interrupted stays set in later attempts, until apply runs again.
	Interrupted bool `json:"interrupted,omitempty"`
	// ReplacesSecret is set if the attempt has a new value of a secret. A revert uses the previous value.
	ReplacesSecret bool `json:"replaces_secret,omitempty"`

	Current   int64  `json:"current"`   // serial of the last bundle that succeeded; 0 if reverting to it failed
	HasCheck  bool   `json:"has_check"` // Client.Check has a script to run
	Unhealthy string `json:"unhealthy"` // why that script fails
	// CheckDue means that the machine has reverted, and Client.Check has not run since. So Unhealthy may be outdated.
	CheckDue bool `json:"check_due,omitempty"`
	// CheckTimeout is the time limit for check and ready between attempts. 0 means the default.
	CheckTimeout time.Duration `json:"check_timeout_ns,omitempty"`

	HasFiles bool `json:"has_files,omitempty"` // Client.Check has placed files to compare
	// Drift names the files that differ from what the last successful attempt has placed, and those that stay
	// although they should have gone. That is only a warning.
	Drift string `json:"drift,omitempty"`
	// Unreverted names the files that stay as the failed attempt has left them, for example because the previous bundle
	// may no longer run here.
	Unreverted string `json:"unreverted,omitempty"`

	SideEffects messages.SideEffects `json:"side_effects,omitzero"`

	HasFacts bool `json:"has_facts,omitempty"` // Client.Facts has a script to run

	Labels messages.Labels `json:"labels,omitzero"` // when the attempt started
	Name   string          `json:"name,omitempty"`  // from the Request of the attempt that ran the scripts

	// The last lines of the scripts that caused Error and Unhealthy. Like Output, they are only for administrators.
	// In the phase Checking, ErrorLine is from the latest run of check that has failed.
	ErrorLine     string `json:"error_line,omitempty"`
	UnhealthyLine string `json:"unhealthy_line,omitempty"`
}

// appendOutput appends the output of a step of the phase Applying.
func (s *Status) appendOutput(output string) { s.Output = clip.Tail(s.Output+output, clip.MaxOutput) }

// addSection appends the output of a script other than the attempt's own apply, under a heading.
func (s *Status) addSection(script, output string) {
	s.Output = clip.Tail(s.Output+"\n--- "+script+" ---\n"+clip.Tail(output, clip.MaxOutput/4), clip.MaxOutput)
}
