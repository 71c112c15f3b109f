// Package ledger decides what to do with each path that a bundle lists, or has listed. Package files carries that out.
//
// The ledger is a machine's memory of those paths. docs/design/files.md has the rules.
//
// The ledger is saved before any file changes, with both the old and the new content of that file. So after a crash, it
// is clear which files are ours, and the next attempt finishes the job.
package ledger

import (
	"maps"
	"slices"
)

// Kind is what a path holds.
type Kind string

// The kinds.
const (
	Nothing Kind = ""
	File    Kind = "file"
	Link    Kind = "link"
	Other   Kind = "other" // never changed: a folder, a device, or a path that is not safe to follow
)

// Content identifies what a path holds.
type Content struct {
	Kind   Kind   `json:"kind,omitempty"`
	SHA256 string `json:"sha256,omitempty"` // of a File, in hex; empty for a foreign file that is too large to read
	Size   int64  `json:"size,omitempty"`   // of a File, in bytes
	Target string `json:"target,omitempty"` // of a Link
}

// Access says who may use a file. Package disk gives the strings their meaning.
type Access struct {
	UID          int    `json:"uid,omitempty"`
	GID          int    `json:"gid,omitempty"`
	Mode         uint32 `json:"mode,omitempty"` // as for chmod
	ACL          string `json:"acl,omitempty"`
	Label        string `json:"label,omitempty"` // for SELinux
	Capabilities string `json:"capabilities,omitempty"`
	// Inherits is only set for a file that is about to be created. It gets the ACL that its folder gives to new files.
	Inherits bool `json:"inherits,omitempty"`
}

// Found is what a path holds now.
type Found struct {
	Content
	Access Access
	Shared bool // a user other than root can change the folder, or one above it
	Public bool // the folder is like /tmp: any user can create a file there, but cannot replace that of another
}

// Want is an entry of the list, rendered for this machine.
type Want struct {
	Path string `json:"path"`
	Version
	Source     string  `json:"source,omitempty"` // the file with the content, relative to the attempt's folder
	Executable bool    `json:"executable,omitempty"`
	Owner      string  `json:"owner,omitempty"`
	Mode       *uint32 `json:"mode,omitempty"`
	Keep       bool    `json:"keep,omitempty"`
	Then       string  `json:"then,omitempty"`
}

// Version is content of ours.
type Version struct {
	Content
	Secret bool `json:"secret,omitempty"` // its template has used a secret
}

// Copy is foreign content that we have saved.
type Copy struct {
	Version
	Access Access `json:"access"`
	Lost   bool   `json:"lost,omitempty"` // the file was too large to save, or its copy is gone
}

// Origin is what a machine must verify before it runs a bundle's command.
type Origin struct {
	Attempt int64    `json:"attempt,omitempty"`
	Signer  string   `json:"signer,omitempty"`
	Only    []string `json:"only,omitempty"` // the bundle's selector
}

// Command is an entry's "then".
type Command struct {
	Text string `json:"text,omitempty"`
	Origin
}

// Record is the ledger's memory of one path. Say #41 adds /etc/motd, and #42 drops it but fails:
//
//	                       Placed  Established  Dropped
//	#41 places the file    yes     no           no
//	#41 succeeds           yes     yes          no
//	#42 deletes the file   no      yes          yes
//	#42 is reverted        yes     yes          no
//
// If #42 had succeeded, or if #41 had been reverted, the ledger would forget the path.
type Record struct {
	// Versions has all that we may have put there since the last attempt ended. The newest is last.
	Versions []Version `json:"versions"`
	// Placed means that the path may have got one of Versions, and that we have not taken it back.
	// So foreign content there is an edit, and no original.
	Placed bool `json:"placed,omitempty"`

	Original   *Copy `json:"original,omitempty"` // nil if the path held nothing
	ReplacedAt int64 `json:"replaced_at"`        // when we replaced the original, in Unix seconds
	// OriginalIsSecret means that the original is exactly what a template with a secret has rendered.
	OriginalIsSecret bool `json:"original_is_secret,omitempty"`

	Established bool `json:"established,omitempty"`  // an attempt that lists the path has succeeded
	Keep        bool `json:"keep,omitempty"`         // from that attempt's entry
	PendingKeep bool `json:"pending_keep,omitempty"` // from the latest attempt's entry
	Dropped     bool `json:"dropped,omitempty"`      // the latest attempt does not list the path
	UsedSecret  bool `json:"used_secret,omitempty"`  // any version ever has

	// AccessBefore is the access that the last successful attempt's file had before a later attempt changed it.
	AccessBefore *Access `json:"access_before,omitempty"`

	Then Command `json:"then,omitzero"`
	Due  bool    `json:"due,omitempty"` // Then must still run

	Seen Seen `json:"seen,omitzero"`
}

// Seen is the content that a large file had when the file system described it with Stamp.
// While the stamp stays the same, the file need not be read.
type Seen struct {
	Stamp   string  `json:"stamp"`
	Content Content `json:"content"`
}

// Ledger is all that a machine remembers about placed files.
type Ledger struct {
	Fleet   string            `json:"fleet"`             // the id of the fleet whose bundles have listed the paths
	Records map[string]Record `json:"records"`           // by path
	Folders []string          `json:"folders,omitempty"` // that we have made
	// Attempt has changed the records last, and is not known to have succeeded. It is 0 if there is no such attempt.
	Attempt int64 `json:"attempt,omitempty"`
	// Writing is set while files change, so a crash may have left temporary files.
	Writing bool `json:"writing,omitempty"`
}

// Settle records the success of lastGood, the machine's last successful attempt, unless the ledger knows of it.
// A success is saved only in the machine's state. The ledger catches up each time that it is loaded.
func (l *Ledger) Settle(lastGood int64) {
	if l.Attempt == 0 || l.Attempt != lastGood {
		return
	}

	l.Attempt = 0
	for path, r := range l.Records {
		if r.Dropped {
			delete(l.Records, path)
			continue
		}
		r.Established = true
		r.Keep = r.PendingKeep
		l.Records[path] = r.settled()
	}
}

// EndRevert forgets the failed attempt, once the files are back and their commands have run.
// wants are the files of the last successful attempt. It returns the paths that stay as the failed attempt left them.
func (l *Ledger) EndRevert(wants []Want) (unreverted []string) {
	for _, path := range l.Unlisted(wants) {
		r := l.Records[path]
		isUntouched := len(r.Versions) == 1 && r.AccessBefore == nil && r.Placed
		isChanged := r.Placed
		if r.Established {
			isChanged = !isUntouched
		}
		if isChanged {
			unreverted = append(unreverted, path)
		}
		if r.Dropped && !r.Due {
			delete(l.Records, path)
		}
	}

	for _, want := range wants {
		r := l.Records[want.Path].settled()
		if want.Then == "" && !r.Due { // The revert has used the failed attempt's command.
			r.Then = Command{}
		}
		l.Records[want.Path] = r
	}
	return unreverted
}

func (r Record) settled() Record {
	r.Versions = r.Versions[len(r.Versions)-1:]
	r.AccessBefore = nil
	return r
}

// Unlisted returns the paths that the ledger has, but wants lack. They are sorted.
func (l *Ledger) Unlisted(wants []Want) []string {
	unlisted := maps.Clone(l.Records)
	for _, want := range wants {
		delete(unlisted, want.Path)
	}
	return slices.Sorted(maps.Keys(unlisted))
}

// DueCommand is a command that must run now.
type DueCommand struct {
	Command
	// Listed means that an entry of the list has this command, so it must succeed. Any other command runs only once,
	// and its failure is only reported. Its entry is gone, and its service may be gone too.
	Listed bool
}

// DueCommands returns each due command once: first those of wants in their order, and then those of former entries.
// origin is the bundle that has wants.
func (l *Ledger) DueCommands(wants []Want, origin Origin) (commands []DueCommand) {
	var due []Command
	for _, want := range wants {
		if r := l.Records[want.Path]; r.Due {
			due = append(due, r.Then)
		}
	}
	for _, path := range l.Unlisted(wants) {
		if r := l.Records[path]; r.Due && r.Dropped {
			due = append(due, r.Then)
		}
	}
	waiting := map[string]bool{}
	for _, command := range due {
		waiting[command.Text] = true
	}

	for _, want := range wants {
		if waiting[want.Then] {
			delete(waiting, want.Then)
			commands = append(commands, DueCommand{Command: Command{Text: want.Then, Origin: origin}, Listed: true})
		}
	}
	for _, command := range due {
		if waiting[command.Text] {
			delete(waiting, command.Text)
			commands = append(commands, DueCommand{Command: command})
		}
	}
	return commands
}

// Ran records that a command is no longer due.
func (l *Ledger) Ran(text string) {
	for path, r := range l.Records {
		if r.Then.Text == text {
			r.Due = false
			l.Records[path] = r
		}
	}
}
