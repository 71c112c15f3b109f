package ledger

import (
	"slices"
	"time"
)

const (
	// OriginalLifetime is how long after we replaced a file it comes back when its entry leaves the list.
	// Without a limit, a dropped line would bring back an authorized_keys from two years ago.
	OriginalLifetime = 30 * 24 * time.Hour
	// MaxCopy is the size of the largest foreign file that is saved, in bytes.
	// Without a limit, any user could fill the disk with a sparse file in her own folder.
	MaxCopy = 256 << 20
)

// Pass is what all decisions of one attempt, or of its revert, have in common.
type Pass struct {
	Revert bool
	Origin Origin // of the bundle whose files are placed
	Now    time.Time
	Self   Owner // the account that places the files, which is normally root
}

// Owner is a user and a group. In an entry's owner, NotNamed stands for a missing part.
type Owner struct{ UID, GID int }

// NotNamed is the UID or GID of an Owner that leaves it out.
const NotNamed = -1

// Action is what happens to a path.
type Action string

// The actions. The first four change the path.
const (
	Add     Action = "add"
	Replace Action = "replace"
	Remove  Action = "remove"
	Restore Action = "restore" // put the original back
	Leave   Action = "leave"   // the path leaves the list, but stays as it is; Step.Why says why
	None    Action = ""
)

// Step is a decision about one path. Carry it out in this order: make the copy that Save describes, put Record into the
// ledger and save that, change the path, and put Done into the ledger.
type Step struct {
	Save   *Copy // of what the path holds now; nil if that needs no copy
	Record Record

	Action  Action
	Content Content // that the path gets
	Access  Access
	Edited  bool   // somebody else has changed what we had placed
	Why     string // for Leave
}

// Changes reports whether the step changes its path.
func (s Step) Changes() bool { return s.Action != None && s.Action != Leave }

// Done returns the record for the time after the step.
func (s Step) Done() Record {
	r := s.Record
	if s.Changes() && r.Dropped {
		r.Placed = false
	}
	return r
}

// Place decides how a path gets what an entry wants. r is the zero value for a path that the ledger lacks.
// owner is the entry's, in numbers. found must not be Other.
func (p Pass) Place(r Record, want Want, owner Owner, found Found) Step {
	isNew := len(r.Versions) == 0
	isForeign := isNew || (!r.isOurs(found.Content) && found.Content != r.originalContent())

	step := Step{Content: want.Content, Edited: r.Placed && !r.isOurs(found.Content)}
	switch {
	case isForeign && !r.Placed:
		// A file that already has our content is an original too: it must stay when the entry goes.
		r.Original = copyOf(found, want.Secret)
		r.OriginalIsSecret = want.Secret && found.Content == want.Content
		r.ReplacedAt = p.Now.Unix()
		step.Save = r.Original
	case isForeign:
		step.Save = copyOf(found, want.Secret || r.holdsSecret())
	}

	if want.Kind == File {
		step.Access = p.accessFor(r, want, owner, found)
	} else {
		step.Access = Access{UID: p.Self.UID, GID: p.Self.GID}
	}
	step.Action = actionFor(found, step)

	others := slices.DeleteFunc(slices.Clone(r.Versions), func(v Version) bool { return v == want.Version })
	r.Versions = append(others, want.Version)
	r.UsedSecret = r.UsedSecret || want.Secret
	r.PendingKeep = want.Keep
	r.Dropped = false
	r.Placed = true // Already now: after a crash, an edit of our file must not count as the original.

	// If the previous bundle has no command for the path, a revert runs that of the failed one.
	// The service has loaded the bad file, and must load the good one.
	if want.Then != "" || !p.Revert {
		r.Then = Command{Text: want.Then, Origin: p.Origin}
	}
	if r.Then.Text == "" {
		r.Then = Command{}
		r.Due = false
	}
	return p.finish(step, r, found)
}

// accessFor returns the owner, mode and ACL for the file of want.
func (p Pass) accessFor(r Record, want Want, owner Owner, found Found) Access {
	fresh := Access{UID: p.Self.UID, GID: p.Self.GID, Mode: 0o644, Inherits: true}
	if want.Executable {
		fresh.Mode = 0o755
	}

	access := fresh
	switch {
	case want.Secret && found.Shared: // alice must not get the secret by creating the file first.
		access.Label = found.Access.Label
	case p.Revert && r.AccessBefore != nil:
		access = *r.AccessBefore
	case found.Kind == File:
		access = found.safeAccess()
	}

	// A user chooses the group, mode and ACL of her own file, so those must not outlast her ownership. alice could
	// otherwise prepare mode 4777, and get a setuid program from "owner: root".
	// In /tmp, anybody may have made the file.
	changesHands := access.UID != p.Self.UID && access.ownedBy(owner) != access
	if changesHands || found.Public {
		user := access.UID
		if found.Public {
			user = p.Self.UID
		}
		access = Access{UID: user, GID: p.Self.GID, Mode: access.Mode & 0o755, Label: access.Label}
	}
	access = access.ownedBy(owner)

	mode := access.Mode
	if want.Secret {
		mode = 0o600
		access.Inherits = false
	}
	if want.Mode != nil {
		mode = *want.Mode
	}
	if mode != access.Mode { // The ACL would contradict the new mode.
		access.Mode = mode
		access.ACL = ""
	}
	return access
}

// ownedBy returns a with the parts of an owner that an entry names.
func (a Access) ownedBy(owner Owner) Access {
	if owner.UID != NotNamed {
		a.UID = owner.UID
	}
	if owner.GID != NotNamed {
		a.GID = owner.GID
	}
	return a
}

// TakeBack decides what happens to a path that the list lacks.
func (p Pass) TakeBack(r Record, found Found) Step {
	// Only a revert without the previous bundle's list gets here with a file of that bundle. The file stays.
	if p.Revert && r.Established {
		r.Dropped = false
		return Step{Record: r}
	}
	r.Dropped = true

	isOurs := r.isOurs(found.Content)
	leave := func(why string) Step { return Step{Record: r, Action: Leave, Why: why} }
	if !isOurs && (!r.Placed || found.Content == r.originalContent()) { // Nothing of ours is there.
		r.Placed = false
		return Step{Record: r}
	}
	switch {
	case r.Keep:
		return leave("its entry had keep")
	case found.Kind == Other:
		return leave("it is no longer a plain file, or its path is not safe to follow")
	case !isOurs && !p.Revert && !r.holdsSecret():
		return leave("somebody has changed it")
	}

	step := Step{Edited: !isOurs}
	if !isOurs {
		step.Save = copyOf(found, r.holdsSecret())
	}
	switch why := p.whyNotRestore(r); {
	case why != "" && !r.holdsSecret():
		return leave(why)
	case why == "" && r.Original != nil:
		step.Content = r.Original.Content
		step.Access = r.Original.Access
	}

	step.Action = actionFor(found, step)
	if step.Action == Add || step.Action == Replace {
		step.Action = Restore
	}
	if !step.Changes() {
		r.Placed = false
	}
	return p.finish(step, r, found)
}

// whyNotRestore returns why a path cannot get its original back, or "".
func (p Pass) whyNotRestore(r Record) string {
	switch {
	case r.Original == nil:
		return ""
	case r.Original.Lost:
		return "there is no copy of its original"
	case p.Revert:
		return ""
	case r.OriginalIsSecret:
		return "its original has a secret"
	case p.Now.Sub(time.Unix(r.ReplacedAt, 0)) > OriginalLifetime:
		return "its original was replaced more than 30 days ago"
	}
	return ""
}

// finish puts r into step, with what a change of the path means for later.
func (p Pass) finish(step Step, r Record, found Found) Step {
	if step.Changes() {
		r.Due = r.Then.Text != ""
		changesEstablishedFile := !p.Revert && r.Established && found.Kind == File
		if changesEstablishedFile && r.AccessBefore == nil {
			r.AccessBefore = new(found.safeAccess())
		}
	}
	step.Record = r
	return step
}

func actionFor(found Found, step Step) Action {
	switch {
	case found.Content == step.Content && (found.Kind != File || found.Access == step.Access):
		return None
	case step.Content.Kind == Nothing:
		return Remove
	case found.Kind == Nothing:
		return Add
	}
	return Replace
}

// copyOf describes the copy of foreign content. It returns nil if there is no content.
// A path that gets a secret from us may have had it before, from a script or a person.
func copyOf(found Found, mayHaveSecret bool) *Copy {
	if found.Kind == Nothing {
		return nil
	}
	return &Copy{
		Version: Version{Content: found.Content, Secret: mayHaveSecret},
		Access:  found.safeAccess(),
		Lost:    found.Size > MaxCopy,
	}
}

// safeAccess returns the access that another file may take over. In a shared folder, that gives no privileges.
// alice could otherwise put a hard link to /usr/bin/passwd there, and our program would run as root for her.
func (f Found) safeAccess() Access {
	const setUserOrGroupID = 0o6000
	access := f.Access
	if f.Shared {
		access.Mode &^= setUserOrGroupID
		access.Capabilities = ""
	}
	return access
}

func (r Record) isOurs(content Content) bool {
	return slices.ContainsFunc(r.Versions, func(v Version) bool { return v.Content == content })
}

func (r Record) holdsSecret() bool {
	return slices.ContainsFunc(r.Versions, func(v Version) bool { return v.Secret })
}

func (r Record) originalContent() Content {
	if r.Original == nil {
		return Content{}
	}
	return r.Original.Content
}
