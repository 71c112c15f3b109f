package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/format/selector"
	"pace-node/internal/format/terms"
)

// This file records the pushes. changes.go has the other changes, deployment.go each machine's part, and failures.go
// what has failed. Package planner decides which machine gets an attempt.
//
// A command is one edit of the fleet's state.
// A grant is the command with which the leader starts the attempts that it has planned.

const hintRollout = "pacectl rollout"

// maxSoak limits Policy.Soak, the time for which a machine must stay healthy after apply.
// It equals executor.MaxSoak, the limit that each machine enforces itself.
const maxSoak = time.Hour

// Bundle identifies a signed bundle's file, which is stored outside the replicated log.
type Bundle struct {
	Serial int64  `json:"serial"` // the signed version number, which rises with each push; 0 means no bundle
	Digest string `json:"digest"` // the SHA-256 of the list of the file's pieces, in hex; see store.Cut
	Size   int64  `json:"size"`   // of the whole file, in bytes

	// ListSize is the bytes of that list. It is 0 if the file is a single piece, and Digest is then that piece's.
	ListSize int64 `json:"list_size,omitempty"`

	// LargeSize is the bytes of the bundle's large files. The bundle's file only lists their pieces; see signed.Piece.
	LargeSize int64 `json:"large_size,omitempty"`
}

// TotalSize returns the bytes that a machine downloads if it has no part of the bundle yet.
func (b Bundle) TotalSize() int64 { return b.Size + b.LargeSize }

// Policy is an operator's choice of how changes reach the machines of one push.
type Policy struct {
	Canary      string        `json:"canary,omitempty"` // the first canary: an id, LABEL=VALUE, or empty for any
	Soak        time.Duration `json:"soak_ns"`          // how long a canary or voter must stay healthy
	MaxFailures int           `json:"max_failures"`     // how many failed learners stop a change
	Batch       int           `json:"batch,omitempty"`  // the most learners at once; 0 means a tenth of those online
	Repair      bool          `json:"repair,omitempty"` // rerun apply where the check script keeps failing
	Order       Order         `json:"order,omitempty"`  // which machines get a change before the others

	// RollbackSoak takes the place of Soak for a rollback itself; see Push.SoakFor.
	RollbackSoak time.Duration `json:"rollback_soak_ns,omitempty"`
}

// AllowsCanary reports whether m may be the first machine to try the push.
func (p *Policy) AllowsCanary(m *Member) bool {
	return p.Canary == "" || Selector{p.Canary}.Selects(m)
}

// Selector says which machines a push is for, by ids and labels. An empty one selects all. See package selector.
type Selector []string

// Selects reports whether s selects m with its present labels.
func (s Selector) Selects(m *Member) bool {
	return len(s) == 0 || selector.Matches(s, selector.Machine{ID: m.ID, Labels: m.Labels})
}

// String returns the selector's words, or "all".
func (s Selector) String() string { return cmp.Or(strings.Join(s, " "), selector.AllWord) }

// covers reports whether s certainly selects every machine that other selects.
// It recognizes only an empty or equal s. So "env=prod" does not cover "env=prod role=db".
func (s Selector) covers(other Selector) bool { return len(s) == 0 || slices.Equal(s, other) }

// check refuses a selector that is too large, or that has a state such as "offline", or a fact.
// A fact must not decide who gets a push, because a machine can report any fact that it likes.
func (s Selector) check() *refusal {
	if !selector.Fits(s) {
		return refuse("Assign a label to the machines, and select that.",
			"a push's selector has at most %d parts and %d bytes", selector.MaxWords, selector.MaxBytes)
	}

	var r *refusal
	for _, word := range s {
		if selector.KindOf(word) == selector.State || selector.IsFact(word) {
			return refuse("Use labels or machines.", "a state or fact such as %q cannot select a push", word)
		}
		r = cmp.Or(r, checkText("selector", word, selector.MaxBytes))
	}
	return r
}

// Push is a bundle, and the machines that it is for.
type Push struct {
	Bundle
	Policy
	Only    Selector `json:"only,omitempty"`  // from the signed header
	Archive string   `json:"archive"`         // the SHA-256 of its files, from the signed header
	Origin  Origin   `json:"origin,omitzero"` // the author, git commit and message
	Signer  string   `json:"signer"`          // the key's fingerprint
	Unix    bool     `json:"unix"`            // it has an apply script for Linux and macOS
	Windows bool     `json:"windows"`         // it has one for Windows
	// Limited means that a limited key has signed the push. Such a push never displaces another key's push from
	// Rollout.Pushes, and its serial does not block the pushes of other keys.
	Limited bool `json:"limited,omitempty"`

	Timeout time.Duration `json:"timeout_ns,omitempty"` // for its apply script

	// AddPush sets these three.
	Number    int    `json:"number"`     // counts the fleet's pushes
	FilesPush int    `json:"files_push"` // the Number of the first push with the same Archive
	Revision  uint64 `json:"revision"`   // of its command

	// Passed is how many stages of Order it had passed when a newer push last took some of its machines.
	// Those machines need not run it any more. Otherwise each push for staging would keep this one from production.
	Passed int `json:"passed,omitempty"`
}

// LimitedSigner returns Signer if that key is limited, and otherwise "". r may be nil.
// Rollout.Pushes keeps a limited number of pushes for each result of LimitedSigner; see dropOldPushes.
func (r *Push) LimitedSigner() string {
	if r == nil || !r.Limited {
		return ""
	}
	return r.Signer
}

// SoakFor returns how long a canary or voter must stay healthy after an attempt with the push.
// A rollback is urgent, so it has its own soak. A secret, label, row or upgrade that comes with it still soaks in full.
func (r *Push) SoakFor(attempt *Deployment) time.Duration {
	isNewInput := func(part Part) bool { return part.Kind != OfPush && !part.OnlyRepeats() }

	switch {
	case r.Origin.Restores == 0 || !attempt.Carries(PushChange(r.Number)):
		return r.Soak
	case slices.ContainsFunc(attempt.Carried, isNewInput):
		return max(r.Soak, r.RollbackSoak)
	}
	return r.RollbackSoak
}

// RunsOn reports whether the bundle has a script for m's operating system.
func (r *Push) RunsOn(m *Member) bool {
	if m.System() == "windows" {
		return r.Windows
	}
	return r.Unix
}

func (r *Push) check() *refusal {
	if r.MaxFailures < 1 || r.MaxFailures > MaxRecordedFailures {
		return refuse("Push again with another --max-failures.",
			"the limit of failures must be 1 to %d", MaxRecordedFailures)
	}
	if selector.IsFact(r.Canary) {
		return refuse("Use a label or a machine.", "a fact cannot select a canary")
	}
	if min(r.Soak, r.RollbackSoak) < 0 || max(r.Soak, r.RollbackSoak) > maxSoak {
		return refuse("Push again with another --soak.", "the soak must be between 0 and %s", maxSoak)
	}
	if r.Batch < 0 {
		return refuse("Push again with another --batch.", "the batch cannot be negative")
	}
	return cmp.Or(
		checkText("digest", r.Digest, maxDigest),
		checkText("digest", r.Archive, maxDigest),
		checkText("signing key", r.Signer, maxDigest),
		checkText("canary", r.Canary, maxDetail),
		r.Only.check(),
		r.Order.check(),
		checkOrigin(r.Origin),
	)
}

// Rollout is the pushes, and the failures of all changes. Only voters hold it.
type Rollout struct {
	Pushes   []Push     `json:"pushes"`             // newest first; never empty
	Failures []Failure  `json:"failures,omitempty"` // oldest first
	Skips    []Skip     `json:"skips,omitempty"`    // oldest first
	Worked   []WorkedIn `json:"worked,omitempty"`   // oldest first
	Revision uint64     `json:"revision"`           // of the last edit; a grant that was planned earlier is refused
	// AnswerExpired is the latest revision at which the helper's answer for any machine became outdated.
	// The provisioning queue, which then runs the helper again, watches this field instead of every machine.
	AnswerExpired uint64 `json:"answer_expired,omitempty"`
}

// Newest returns the latest push, whichever machines it is for. Like all results of Rollout, it is read-only.
func (r *Rollout) Newest() *Push { return &r.Pushes[0] }

// Push returns the push with this number, or nil if it is not kept.
func (r *Rollout) Push(number int) *Push {
	return r.find(func(push *Push) bool { return push.Number == number })
}

// PushOf returns the push with this serial, or nil if it is not kept.
// A limited key may use the same serial as another key. signer tells such pushes apart, and is empty for any.
func (r *Rollout) PushOf(serial int64, signer string) *Push {
	return r.find(func(push *Push) bool { return push.Serial == serial && (signer == "" || push.Signer == signer) })
}

// PushWithSerial is PushOf for any signer.
func (r *Rollout) PushWithSerial(serial int64) *Push { return r.PushOf(serial, "") }

// NewestUnlimited returns the newest push that no limited key has signed, or an empty Push if there is none.
func (r *Rollout) NewestUnlimited() *Push { return r.NewestBinding("") }

// NewestBinding returns the push whose serial signer's next push must exceed, or an empty Push if there is none.
// A limited key's serial counts only for that key. It still counts after another key has pushed a lower serial.
// Say CI's limited key pushes serial 900, and alice then pushes 600. alice's next push must exceed 600, but CI's must
// exceed 900. Otherwise anybody could send CI's last push again.
func (r *Rollout) NewestBinding(signer string) *Push {
	newest := cmp.Or(r.find(func(push *Push) bool { return !push.Limited || push.Signer == signer }), &Push{})
	own := r.find(func(push *Push) bool { return push.Limited && push.Signer == signer })
	if own != nil && own.Serial > newest.Serial {
		return own
	}
	return newest
}

// NewestFor returns the newest push that selects m, or nil if there is none.
func (r *Rollout) NewestFor(m *Member) *Push {
	return r.find(func(push *Push) bool { return push.Only.Selects(m) })
}

// find returns the newest push that matches. r may be nil.
func (r *Rollout) find(matches func(*Push) bool) *Push {
	if r == nil {
		return nil
	}
	for i := range r.Pushes {
		if matches(&r.Pushes[i]) {
			return &r.Pushes[i]
		}
	}
	return nil
}

// Rollout returns the rollout, or nil if nothing was pushed. Read only.
func (v *View) Rollout() *Rollout { return v.data.Rollout }

// editRollout returns the writable rollout, or nil if nothing was pushed.
// Earlier views still share Pushes and Skips. So assign a new slice, and never write to their elements.
func (tx *transaction) editRollout() *Rollout {
	old := tx.data.Rollout
	if old == nil {
		return nil
	}

	tx.result.Changed |= ChangedProgress
	if old.Revision != tx.Revision() { // This is the command's first edit, so copy what earlier views share.
		next := *old
		next.Failures = slices.Clone(old.Failures)
		next.Revision = tx.Revision()
		tx.data.Rollout = &next
	}
	return tx.data.Rollout
}

// AddPush adds a push, and gives it the next number.
type AddPush struct {
	Push Push `json:"push"`
}

func (c AddPush) apply(tx *transaction) *refusal {
	push := c.Push
	if r := push.check(); r != nil {
		return r
	}

	// Copy the rollout. Unlike editRollout, keep its Revision, because a new Revision refuses all planned grants.
	// A push for birch must not cancel a grant for cedar. Grant skips the machines that the new push selects.
	r := &Rollout{}
	if old := tx.Rollout(); old != nil {
		*r = *old
		r.Failures = slices.Clone(old.Failures)
	}

	// The serial must rise. But a serial is a time, so ignore a last serial that is in the future: one push from a
	// workstation with a wrong clock must not block all later pushes.
	if last := r.NewestBinding(push.Signer); push.Serial <= last.Serial && !terms.InFuture(last.Serial, tx.cmd.At) {
		return refuse("Another push came first. To see it, run: pacectl history",
			"the bundle is not newer than the fleet's")
	}

	push.Passed = 0
	push.Number = 1
	if len(r.Pushes) > 0 {
		push.Number = r.Newest().Number + 1
	}
	push.Revision = tx.Revision()
	push.FilesPush = push.Number
	if same := r.find(func(old *Push) bool { return old.Archive == push.Archive }); same != nil {
		push.FilesPush = same.FilesPush
	}
	if refused := tx.aimAt(&push); refused != nil {
		return refused
	}

	r.Pushes = append([]Push{push}, tx.pushesBefore(&push)...)
	tx.data.Rollout = r
	tx.result.Changed |= ChangedProgress
	tx.dropOldPushes(r, push.LimitedSigner())
	if refused := r.checkRoom(); refused != nil {
		return refused
	}
	tx.dropOldFailures(r)
	// Record since when each machine has lacked a change. For the machines of the new push, that may begin now.
	for m := range tx.Members() {
		if tx.noteTimes(&m) {
			tx.put(m)
		}
	}
	tx.establish()

	detail := tx.NameOfChange(PushChange(push.Number))
	if restores := push.Origin.Restores; restores != 0 {
		detail += fmt.Sprintf(", a rollback to #%d", restores)
	}
	if len(push.Only) > 0 {
		detail += ", only for " + push.Only.String()
	}
	tx.audit(ActionPush, "", detail)
	return nil
}

// aimAt clears Deployment.Unable and Deployment.Urgent for the machines that a new push selects, because both were
// about an earlier push. It refuses a push that no machine could run.
func (tx *transaction) aimAt(push *Push) *refusal {
	var selects, runs bool
	for m := range tx.Members() {
		if !push.Only.Selects(&m) {
			continue
		}
		selects = true
		runs = runs || push.RunsOn(&m)

		deployment := &m.Deployment
		// Unable says why m did not accept a bundle, such as an untrusted key. m may accept the new push, so try again.
		// OptedOut stays, because such a machine refuses all bundles on purpose.
		if deployment.Unable != "" && deployment.Unable != OptedOut {
			deployment.Unable = ""
			tx.put(m)
		}
		// Urgent comes from --now, which skips the ready script. The operator chose that before this bundle existed.
		if deployment.Urgent != (Change{}) {
			deployment.Urgent = Change{}
			tx.put(m)
		}
	}

	switch {
	case !selects:
		return refuse(hintMachines, "no machine matches %q", push.Only)
	case !runs:
		return refuse("Linux and macOS run apply. Windows runs apply.ps1 or apply.cmd.",
			"the bundle has no script for any of its machines")
	}
	return nil
}

// valid reports whether a rollout that was read from a snapshot is nil or has a push. Newest relies on that.
func (r *Rollout) valid() bool { return r == nil || len(r.Pushes) > 0 }
