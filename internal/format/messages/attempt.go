package messages

import (
	"time"

	"pace-node/internal/format/clip"
	"pace-node/internal/format/signed"
)

// Phase is how far an attempt has come on this machine.
type Phase string

// An attempt goes through these phases in order, and skips those that it does not need.
// After a failure in any of them, it continues with Reverting, unless apply has not started.
const (
	Idle         Phase = ""         // no bundle has run yet
	Asking       Phase = "asking"   // running the ready script
	Deferred     Phase = "deferred" // ready said "not now" or was cut off by a restart, or the reboot must wait
	Applying     Phase = "applying"
	Rebooting    Phase = "rebooting"
	NeedsReboot  Phase = "needs reboot" // waiting until somebody reboots, or another attempt starts
	Confirming   Phase = "confirming"   // waiting for the node to confirm that the network works
	Checking     Phase = "checking"     // waiting for check to pass
	Soaking      Phase = "soaking"      // check must keep passing
	Reconfirming Phase = "reconfirming" // the network must still work after the soak
	Applied      Phase = "applied"

	Reverting         Phase = "reverting" // running undo, then the previous bundle's apply
	RebootingToRevert Phase = "rebooting back"
	Failed            Phase = "failed"

	// Reconnecting follows a reboot that has interrupted a script. The machine waits for its network, and then runs
	// that script again.
	Reconnecting Phase = "reconnecting"

	// The last two are not phases of an attempt. They only describe a command of "pacectl run", in Chunk.Phase.
	Executing   Phase = "running"
	Interrupted Phase = "interrupted" // the machine or its node has stopped during the command
)

// Running reports whether the attempt continues by itself.
func (p Phase) Running() bool {
	switch p {
	case Idle, Deferred, NeedsReboot, Applied, Failed, Interrupted:
		return false
	default:
		return true
	}
}

// MaxSideEffects limits each list of paths in SideEffects, in bytes.
const MaxSideEffects = 2000

// SideEffects is what an attempt has done that its operator cannot know from the lists, and that may give somebody
// access. The leader keeps it in memory, for the command that waits. Each text names paths, and may be empty.
type SideEffects struct {
	Left     string `json:"left,omitempty"`     // files that should have gone, but stay
	Restored string `json:"restored,omitempty"` // paths that have left the list, and have their originals again
	Reverted string `json:"reverted,omitempty"` // files that the revert of a failed attempt has brought back
	Replaced string `json:"replaced,omitempty"` // listed files that have other content or access now
	Stale    string `json:"stale,omitempty"`    // files whose former command has failed, so a service may have old ones

	// StaleAfterRevert is like Stale, for a command of the failed bundle itself. The revert runs that command too.
	StaleAfterRevert string `json:"stale_after_revert,omitempty"`
	// Discarded has the paths that were taken back, although something else had changed them while they were listed.
	Discarded string `json:"discarded,omitempty"`
	// Unsettled has the paths that this attempt has left as drift, which only a person can end.
	Unsettled string `json:"unsettled,omitempty"`
	// SetAside has the new places of files that were replaced or removed, and of the data in an old bundle's folder.
	// Only a person may delete them.
	SetAside string `json:"set_aside,omitempty"`
	// FailedDisks has the data disks that had failed before the attempt. Writes to them may be lost.
	FailedDisks string `json:"failed_disks,omitempty"`

	// UnhealthyBeforeAttempt is set for a failed attempt if the previous bundle's check was failing before it.
	UnhealthyBeforeAttempt bool `json:"unhealthy_before_attempt,omitempty"`
	// LockoutUntested is set if new connections did not work before apply, so that they were not tested after it.
	LockoutUntested bool `json:"lockout_untested,omitempty"`
}

// Cleaned returns SideEffects from another machine with short, printable texts.
func (a SideEffects) Cleaned() SideEffects {
	texts := []*string{
		&a.Left, &a.Restored, &a.Reverted, &a.Replaced, &a.Stale, &a.StaleAfterRevert, &a.Discarded, &a.SetAside,
		&a.FailedDisks, &a.Unsettled,
	}
	for _, text := range texts {
		*text = clip.Line(signed.OneLine(*text), MaxSideEffects)
	}
	return a
}

// SecretUpdate says which secrets scripts get, in $PACE_PROVISIONED/secrets. A secret that is in neither list keeps
// the value of the last good attempt. So a machine keeps its value if the fleet has lost the secret, or if the rollout
// of a new value is stopped.
type SecretUpdate struct {
	Signed []string `json:"signed,omitempty"` // signed files
	Delete []string `json:"delete,omitempty"` // names
}

// Size returns the bytes of the signed files.
func (u SecretUpdate) Size() (size int) {
	for _, document := range u.Signed {
		size += len(document)
	}
	return size
}

// TravelTime returns how much longer a request from the leader may take because it carries u. The link may be slow, or
// shared with other requests.
func (u SecretUpdate) TravelTime() time.Duration {
	const (
		perByte = time.Second / 2000 // a link that carries 2,000 bytes a second
		longest = 20 * time.Second
	)
	return min(time.Duration(u.Size())*perByte, longest)
}
