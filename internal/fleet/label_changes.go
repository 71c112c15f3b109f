package fleet

import (
	"slices"
	"strings"

	"pace-node/internal/format/terms"
)

// A machine's labels are stored twice. The fleet's state has them in Member.Labels. The machine also keeps its own file
// of labels for its scripts, and changes that file only for a signed label change that it has verified itself.
//
// So voters keep the signed changes, and send them with each attempt. A machine that was off, or has lost its file,
// then arrives at the same labels as Member.Labels.
//
// No rule in this file may refuse a command. Learners apply the same label commands, but without the signed changes.
// They would accept a command that the voters refuse, and then have other labels than the voters.

const (
	// maxEarlierChanges is how many changes are kept for a machine, besides those that assigned its present labels.
	maxEarlierChanges = 12
	// maxChangeKeys limits LabelChange.Writes and LabelChange.Reads.
	maxChangeKeys = 127

	// Limits of all changes together. Beyond them, the oldest are dropped. Machines keep the labels that they have.
	maxLabelChanges     = MaxMembers
	MaxLabelChangeBytes = 4 << 20
)

// LabelChange is a signed change of labels. It is read-only.
type LabelChange struct {
	Signed string   `json:"signed"`
	Serial int64    `json:"serial"`
	Signer string   `json:"signer"`          // the key's fingerprint
	Writes []string `json:"writes"`          // the keys that it assigns or removes
	Reads  []string `json:"reads,omitempty"` // the keys by which it selects

	// keepLabelChange sets these two.
	Machines []string `json:"machines,omitempty"` // the ids of the machines that still need it, sorted
	Size     int      `json:"size,omitempty"`     // at least the bytes that it takes in a snapshot

	number int // rises from the oldest change to the newest; only for View.labelNeeds
}

// fits reports whether c is within the limits that Restore enforces when it reads a snapshot of the state.
func (c *LabelChange) fits() bool {
	if c == nil {
		return false
	}
	keysFit := len(c.Writes) <= maxChangeKeys && len(c.Reads) <= maxChangeKeys
	return keysFit && len(c.Signed) <= terms.MaxSignedLabels && len(c.Machines) <= MaxLabeled
}

// HasSignatures reports whether the state holds anything that an operator has signed. Only voters know.
func (v *View) HasSignatures() bool {
	return v.data.Rollout != nil || len(v.data.Signers)+len(v.data.Secrets)+len(v.data.LabelChanges) > 0
}

// LabelSerial returns the highest serial among the signed changes for these machines, or 0.
// It ignores serials that are far in the future at the Unix time now, because one of those would hide all others.
func (v *View) LabelSerial(ids []string, now int64) (serial int64) {
	latestClock := now + int64(terms.MaxClockSkew.Seconds()) // An earlier leader's clock may have been this far ahead.
	for _, id := range ids {
		for _, labelChange := range v.LabelChanges(id) {
			if !terms.InFuture(labelChange.Serial, latestClock) {
				serial = max(serial, labelChange.Serial)
			}
		}
	}
	return serial
}

// LabelSigners returns the fingerprint of the key that last assigned or removed each label of a machine.
func (v *View) LabelSigners(id string) map[string]string {
	signers := map[string]string{}
	for _, labelChange := range v.LabelChanges(id) {
		for _, key := range labelChange.Writes {
			signers[key] = labelChange.Signer
		}
	}
	return signers
}

// keepLabelChange stores a change for some members, and drops what it makes obsolete. signed may be nil.
// hadRoom is false if it has also dropped a change that a machine still needs.
func (tx *transaction) keepLabelChange(signed *LabelChange, ids []string) (hadRoom bool) {
	if signed == nil {
		return true
	}
	added := *signed
	added.Machines = slices.Compact(slices.Sorted(slices.Values(ids)))
	added.Size = MaxLabelChangeBytes // Measure with the largest Size, because its own digits take room too.
	added.Size = len(encodeJSON(added)) + len(",")
	if !added.fits() {
		return false
	}

	tx.appendLabelChange(&added)
	tx.dropObsoleteChanges(added.Machines...)
	tx.result.Changed |= ChangedOther

	// Keep as many of the newest changes as the limits allow.
	size := 0
	tooOld := map[*LabelChange][]string{}
	for i, labelChange := range slices.Backward(tx.data.LabelChanges) {
		size += labelChange.Size
		if size > MaxLabelChangeBytes || len(tx.data.LabelChanges)-i > maxLabelChanges {
			tooOld[labelChange] = labelChange.Machines
		}
	}
	tx.takeOutOfChanges(tooOld)
	return len(tooOld) == 0
}

// PlannedLabels describes a signed change that an operator is about to send.
type PlannedLabels struct {
	Machines []string `json:"machines"` // ids
	Keys     []string `json:"keys"`     // see LabelChange.Writes
	Size     int      `json:"size"`     // of LabelChange.Signed as JSON, in bytes
}

// HasRoomFor reports whether the voters could keep these changes, and every earlier one that a machine still needs.
func (v *View) HasRoomFor(planned []PlannedLabels) bool {
	const serial = 1 << 32 // has as many digits as a real one
	tx := transaction{View: new(*v)}
	filler := strings.Repeat("x", terms.MaxSignedLabels)
	for _, p := range planned {
		signed := filler[:min(max(p.Size, 0), len(filler))]
		change := &LabelChange{Signed: signed, Serial: serial, Signer: filler[:maxDigest], Writes: p.Keys}
		if !tx.keepLabelChange(change, p.Machines) {
			return false
		}
	}
	return true
}

// dropObsoleteChanges takes machines out of the changes that they no longer need, and drops those that nobody needs.
func (tx *transaction) dropObsoleteChanges(ids ...string) {
	obsoleteFor := map[*LabelChange][]string{}
	for _, id := range ids {
		for _, labelChange := range tx.obsoleteChanges(id) {
			obsoleteFor[labelChange] = append(obsoleteFor[labelChange], id)
		}
	}
	tx.takeOutOfChanges(obsoleteFor)
}

// obsoleteChanges returns the changes that a machine does not need. It needs the last change of each label.
// If a needed change selects by a label, the machine also needs the change that gave it that label.
//
// Say alder got role=db, then backup=on through the selector role=db, and then role=web. alder still needs the first
// change, because the second would not select alder without it.
//
// The changes that assigned the machine's present labels always stay. Of the other needed changes, only the newest
// maxEarlierChanges stay. Older ones count as obsolete although they are needed, which limits the size of the state.
func (v *View) obsoleteChanges(id string) (obsolete []*LabelChange) {
	m, isMember := v.Member(id)
	if !isMember {
		return v.LabelChanges(id)
	}

	// Walk from the newest change to the oldest.
	rewritten := map[string]bool{}  // the keys that a later change writes
	irrelevant := map[string]bool{} // the rewritten keys whose earlier value no kept change selects by
	earlier := 0                    // counts the kept changes that assigned none of the present labels
	for _, labelChange := range slices.Backward(v.LabelChanges(id)) {
		assignsPresentLabel := slices.ContainsFunc(labelChange.Writes, func(key string) bool {
			_, assigned := m.Labels[key]
			return assigned && !rewritten[key]
		})
		isNeeded := slices.ContainsFunc(labelChange.Writes, func(key string) bool { return !irrelevant[key] })
		hasRoom := earlier < maxEarlierChanges
		keep := assignsPresentLabel || (isNeeded && hasRoom)
		if !keep {
			obsolete = append(obsolete, labelChange)
			continue
		}

		if !assignsPresentLabel {
			earlier++
		}
		for _, key := range labelChange.Writes {
			rewritten[key] = true
			irrelevant[key] = true
		}
		for _, key := range labelChange.Reads {
			irrelevant[key] = false
		}
	}
	return obsolete
}

// validLabelChanges reports whether the changes of a snapshot keep the rules.
func validLabelChanges(changes []*LabelChange) bool {
	return !slices.ContainsFunc(changes, func(c *LabelChange) bool {
		return !c.fits() || !slices.IsSorted(c.Machines)
	})
}
