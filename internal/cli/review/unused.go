package review

import (
	"archive/tar"
	"bytes"
	"io"
	"path"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
)

// NoteUnused names the new files that no machine can use. Their author probably expects them to be placed.
// Only the first push of such a file has the note, because a README may stay for ever.
func (r *Folder) NoteUnused() {
	const most = 200
	isScript := func(file signed.File) bool { return signed.IsScriptOnAnySystem(file.Name) }
	if r.packed.List == nil || slices.ContainsFunc(r.files, isScript) { // A script may read any file.
		return
	}

	used := usedBy(r.packed.List.Entries)
	unused := slicesx.Filter(r.addedFiles(), func(name string) bool {
		return !used[name] && !strings.HasPrefix(path.Base(name), ".git")
	})
	if len(unused) > 0 {
		unused = r.withoutLinks(unused)
	}
	if len(unused) > 0 {
		r.fleet.Session.UI.Note("no entry of %s lists these new files, so machines place them nowhere: %s",
			pack.OptionsFile, ui.ListUpTo(unused, most))
	}
}

// usedBy returns the set of the files that a bundle with these entries and without a script uses.
func usedBy(entries []list.Entry) map[string]bool {
	used := map[string]bool{pack.OptionsFile: true}
	for _, entry := range entries {
		used[entry.From] = true
	}
	return used
}

// addedFiles returns the sorted names of the files that are new to some of the proposal's machines.
func (r *Folder) addedFiles() (names []string) {
	baselines := slicesx.Map(r.proposal.Selected.Pushes, r.baseline)
	for _, number := range slices.Compact(slices.Sorted(slices.Values(baselines))) {
		d, _ := r.differenceFrom(r.fleet.Push(number), r.files) // If the leader cannot tell, no file counts as new.
		names = append(names, slicesx.Filter(d.added, isFile)...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// withoutLinks drops the symbolic links from names. An entry that uses a link names only the link's target.
func (r *Folder) withoutLinks(names []string) []string {
	isLink := map[string]bool{}
	// OfFolder has read the same archive without an error.
	_ = signed.ReadArchive(bytes.NewReader(r.packed.Archive), func(entry *tar.Header, _ io.Reader) error {
		isLink[entry.Name] = entry.Typeflag == tar.TypeSymlink
		return nil
	})
	return slicesx.Filter(names, func(name string) bool { return !isLink[name] })
}
