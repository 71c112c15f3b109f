package cli

import (
	"bytes"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/rollout/pack"
	"pace-node/internal/util/slicesx"
)

// previewPush runs "push --dry-run". It prints how a packed folder differs from the push that the selected machines
// have as their target. If the machines have different pushes, it compares the folder with the newest one.
func previewPush(s *session.Session, folder string, packed *pack.Packed, options pushOptions) error {
	files, err := signed.List(bytes.NewReader(packed.Archive))
	if err != nil {
		return err
	}
	f, err := s.FleetOnVoter()
	if err != nil {
		return err
	}
	if _, err := resolveCanary(s, options.policy); err != nil { // Only to report an invalid --canary.
		return err
	}
	// proposePacked only describes the push, and finds the machines that it selects. It changes nothing.
	proposed, err := proposePacked(s, packed, options.only)
	if err != nil {
		return err
	}

	var target api.Pushed // If the machines have no push yet, this stays zero, and all files count as added.
	for _, group := range proposed.selected.Pushes {
		if group.Target > target.Number {
			target = f.Push(group.Target)
		}
	}

	review := newFileReview(f, proposed, files)
	preview, err := review.compare(target)
	if err != nil {
		return fmt.Errorf("cannot compare the folder with #%d: %w", target.Number, err)
	}
	preview.Ignored = append([]string{}, packed.Ignored...) // never nil, so that JSON has [] and not null
	preview.Push = target.Number

	// Collect the warnings that a real push would ask about.
	// lacked is an earlier push whose commit is not in this git checkout, as when the operator forgot to pull.
	// explainAbsent warns about files that are in the commit but not in the folder, as in a sparse checkout.
	lacked := lackedPush(s.UI, f, proposed, folder, packed)
	if lacked != nil {
		preview.LacksCommit = lacked.Commit
	}
	lost, wrongFolder := review.lossesByFolder(packed)
	warning := slices.Concat(lost, objectionsTo(f, proposed), review.objections(), explainLacked(s, f, lacked),
		explainAbsent(packed), wrongFolder)

	return s.UI.Print(preview, func(t *ui.Text) {
		printNames := func(kind string, names []string) {
			for _, name := range withoutFullFolders(names) {
				t.Line("%-8s %s", kind, name)
			}
		}
		printNames("added", preview.Added)
		printNames("changed", preview.Changed)
		printNames("removed", preview.Removed)
		printNames("ignored", preview.Ignored)

		if len(preview.Added)+len(preview.Changed)+len(preview.Removed) == 0 {
			t.Line("The files are the same as in %s.", session.DescribePush(target))
		} else if target.Number != 0 {
			t.Line("That is the difference from %s.", session.DescribePush(target))
		}
		for _, line := range warning {
			t.Line("%s", line)
		}
		t.Line("Nothing was pushed.")
	})
}

// compareFiles lists the files that next adds to current, changes or removes.
func compareFiles(current, next []signed.File) *api.PushPreview {
	unmatched := map[string]string{}
	for _, file := range current {
		unmatched[file.Name] = file.Digest
	}

	preview := &api.PushPreview{Added: []string{}, Changed: []string{}, Removed: []string{}}
	for _, file := range next {
		if file.Name == signed.FileList { // push has made it from the other files.
			continue
		}
		if digest, existed := unmatched[file.Name]; !existed {
			preview.Added = append(preview.Added, file.Name)
		} else if digest != file.Digest {
			preview.Changed = append(preview.Changed, file.Name)
		}
		delete(unmatched, file.Name)
	}

	delete(unmatched, signed.FileList)
	preview.Removed = append(preview.Removed, slices.Sorted(maps.Keys(unmatched))...)
	return preview
}

// withoutFullFolders drops a folder from names if names also lists something in that folder. A folder's name ends in /.
// For example, "etc/", "etc/motd" and "logs/" become "etc/motd" and "logs/".
func withoutFullFolders(names []string) []string {
	parents := map[string]bool{}
	for _, name := range names {
		parents[path.Dir(strings.TrimSuffix(name, "/"))+"/"] = true
	}
	return slicesx.Filter(names, func(name string) bool { return !parents[name] })
}
