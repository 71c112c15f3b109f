package ledger

// Taking a file back must remove what its entry has added, and must not undo what another program has installed since.
// So foreign content at a listed path is one of three things:
//
//   - A package's file, by that package's own digest. It is what the path would hold without us, so it is the original.
//   - A file that root has rewritten, with no line that the entry had added. It may be an upgrade, so it is a leftover.
//   - An edit. It goes with the entry.

import (
	"bytes"
	"strings"
)

// whyPackaged explains a file that stays, and is no leftover: nothing is left to decide.
const whyPackaged = "a package has installed it meanwhile"

// IsEdited reports whether content has replaced ours, and is not the original.
func (r Record) IsEdited(content Content) bool {
	return r.mayHoldOurs() && !r.isOurs(content) && content != r.Original.content()
}

// isNewOriginal reports whether a package has installed another file than the original.
// A user whom an entry has let write could copy the package's content, to keep her access.
func (p Pass) isNewOriginal(r Record, path string, found Found) bool {
	isNew := found.IsPackaged && found.Content != r.Original.content()
	return isNew && !p.letsWrite(p.wholeGrantOf(r, path), found.Access)
}

// staysWithPackage reports whether a file that leaves the list stays, because it is a package's.
// The package may have taken over our very content. But a revert must undo what its attempt has written.
func (p Pass) staysWithPackage(r Record, path string, found Found) bool {
	mustGo := r.isOurs(found.Content) && (p.Direction == Revert || r.holdsSecret())
	return p.isNewOriginal(r, path, found) && !mustGo
}

// staysRewritten reports whether a file that leaves the list stays, because it may be a program's newer version.
// A large file that is no program is a daemon's data, which is set aside.
func (p Pass) staysRewritten(found Found) bool {
	isData := found.Size > p.MaxEdit && found.Access.Mode&0o111 == 0
	return found.IsRewritten && p.Direction != Revert && !isData
}

// KeepsAddedLine reports whether the text now has a line that ours has added to the original.
// Other spaces or a comment at its end do not make it another line.
func KeepsAddedLine(original, ours, now []byte) bool {
	if bytes.IndexByte(now, 0) >= 0 { // Two builds of a program share bytes by chance.
		return false
	}
	had, has := linesOf(original), linesOf(now)
	for line := range linesOf(ours) {
		if line != "" && has[line] && !had[line] {
			return true
		}
	}
	return false
}

func linesOf(text []byte) map[string]bool {
	lines := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(strings.Join(strings.Fields(line), " "), " #")
		lines[line] = true
	}
	return lines
}
