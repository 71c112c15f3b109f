package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
)

// kind says which permissions a path must have.
type kind uint8

const (
	kindDir    kind = iota // a folder that others cannot write
	kindFile               // a file that others cannot write
	kindSecret             // a file that others cannot read or write
	kindParent             // the parent folder, in which others must not be able to rename
)

// checkPermissions returns ErrUnsafe if other accounts could change the directory or read the key.
func checkPermissions(dir string, keyKind kind) error {
	rules := []struct {
		name string
		kind kind
	}{
		{name: "..", kind: kindParent},
		{name: ".", kind: kindDir},
		{name: LockFile, kind: kindFile},
		{name: ArchiveDir, kind: kindDir},
		{name: RecordFile, kind: kindFile},
		{name: KeyFile, kind: keyKind},
	}

	for _, rule := range rules {
		err := checkPath(filepath.Join(dir, rule.name), rule.kind)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func unsafeLink(path string) error {
	return refuse(ErrUnsafe, path+" is a link, which is not safe here",
		"Set --state-dir to the real path, or replace the link with its target.")
}

func wrongType(path string) error {
	return refuse(ErrUnsafe, path+" has the wrong file type", "Move it away and start again.")
}

func writableByOthers(path, detail, command string) error {
	return refuse(ErrUnsafe, fmt.Sprintf("%s can be written by others (%s)", path, detail),
		"Check that nobody changed it, then run: "+command)
}

func readableByOthers(path, detail, command string) error {
	what := fmt.Sprintf("%s can be read by others (%s), who could impersonate this machine", path, detail)
	return refuse(ErrUnsafe, what,
		"If the key may have leaked, run pace-node --reset-identity. Otherwise run: "+command)
}

// The rest of this file holds the rules for Windows. It builds everywhere, so that it can be tested everywhere.

const (
	sidEveryone       = "S-1-1-0"
	sidSystem         = "S-1-5-18"
	sidAdministrators = "S-1-5-32-544"

	rightsAll     = 0x10000000                                       // GENERIC_ALL
	rightsRead    = rightsAll | 0x80000000 | 0x1                     // GENERIC_READ, FILE_READ_DATA
	rightsReplace = rightsAll | 0x80000 | 0x40000 | 0x40             // WRITE_OWNER, WRITE_DAC, FILE_DELETE_CHILD
	rightsChange  = rightsReplace | 0x40000000 | 0x10000 | 0x4 | 0x2 // GENERIC_WRITE, DELETE, append and write data
)

// acl is the type, owner and access list of a path on Windows.
// It ignores "deny" entries: their effect depends on their order, and our own lists have none.
type acl struct {
	link, dir bool
	owner     string
	grants    []grant
}

type grant struct {
	sid    string
	rights uint32
}

func privileged(sid, alsoTrusted string) bool {
	return slices.Contains([]string{sidSystem, sidAdministrators, alsoTrusted}, sid)
}

// outsider returns the first unprivileged account that owns the path or has any of the rights, or "".
func (a acl) outsider(rights uint32, alsoTrusted string) string {
	for _, g := range append([]grant{{a.owner, rightsAll}}, a.grants...) {
		if g.rights&rights != 0 && !privileged(g.sid, alsoTrusted) {
			return g.sid
		}
	}
	return ""
}

// check returns ErrUnsafe if the path is not safe for the account self.
func (a acl) check(path string, k kind, self string) error {
	command := fmt.Sprintf(`icacls "%s" /inheritance:r /grant:r *%s:F *%s:F`, path, sidSystem, sidAdministrators)
	writer, reader := a.outsider(rightsChange, self), a.outsider(rightsRead, self)
	switch {
	case a.link:
		return unsafeLink(path)
	case a.dir != (k == kindDir):
		return wrongType(path)
	case !privileged(a.owner, self):
		return refuse(ErrUnsafe, path+" belongs to "+a.owner,
			fmt.Sprintf(`Check who created it, then run: takeown /F "%s" /A /R`, path))
	case writer != "":
		return writableByOthers(path, writer, command)
	case reader != "" && k == kindSecret:
		return readableByOthers(path, reader, command)
	}
	return nil
}
