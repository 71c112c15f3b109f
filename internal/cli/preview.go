package cli

import (
	"bytes"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/rollout/pack"
	"pace-node/internal/signed"
)

// previewPush prints how a packed folder differs from the fleet's newest bundle.
func (a *app) previewPush(folder string, packed *pack.Packed, options pushOptions) error {
	next, err := signed.List(bytes.NewReader(packed.Archive))
	if err != nil {
		return err
	}
	f, err := a.fleetOnVoter()
	if err != nil {
		return err
	}
	if _, err := f.resolveCanary(options.policy); err != nil {
		return err
	}
	if _, err := a.resolveStage(f, options.only); err != nil {
		return err
	}
	current, err := a.newestFiles(f)
	if err != nil {
		return err
	}

	preview := compareFiles(current, next)
	preview.Ignored = append([]string{}, packed.Ignored...)

	var warning []string
	if lacked := a.lackedPush(f, folder, packed); lacked != nil {
		preview.LacksCommit = lacked.Commit
		warning = a.explainLacked(f, lacked)
	}

	return a.print(preview, func(t *text) {
		printNames := func(kind string, names []string) {
			for _, name := range withoutFullFolders(names) {
				t.line("%-8s %s", kind, name)
			}
		}
		printNames("added", preview.Added)
		printNames("changed", preview.Changed)
		printNames("removed", preview.Removed)
		printNames("ignored", preview.Ignored)

		if len(preview.Added)+len(preview.Changed)+len(preview.Removed) == 0 {
			t.line("The files are the same as in the newest bundle.")
		}
		for _, line := range warning {
			t.line("%s", line)
		}
		t.line("Nothing was pushed.")
	})
}

// newestFiles returns the files of the fleet's newest bundle, or none if nothing was pushed.
func (a *app) newestFiles(f *fleet) (files []signed.File, err error) {
	if f.Rollout == nil {
		return nil, nil
	}

	for {
		page, err := call(a, api.ListFiles, api.FilesRequest{Skip: len(files)})
		if err != nil {
			return nil, err
		}
		if page.Serial != f.Rollout.Serial || len(page.Files) == 0 || page.Total > signed.MaxEntries {
			return nil, errors.New("another push arrived during the comparison; try again")
		}

		files = append(files, page.Files...)
		if len(files) >= page.Total {
			return files, nil
		}
	}
}

func compareFiles(current, next []signed.File) *api.PushPreview {
	unmatched := map[string]string{}
	for _, file := range current {
		unmatched[file.Name] = file.Digest
	}

	preview := &api.PushPreview{Added: []string{}, Changed: []string{}, Removed: []string{}}
	for _, file := range next {
		if digest, existed := unmatched[file.Name]; !existed {
			preview.Added = append(preview.Added, file.Name)
		} else if digest != file.Digest {
			preview.Changed = append(preview.Changed, file.Name)
		}
		delete(unmatched, file.Name)
	}

	preview.Removed = append(preview.Removed, slices.Sorted(maps.Keys(unmatched))...)
	return preview
}

// withoutFullFolders drops each folder that has an entry in names, so that only files and empty folders remain.
func withoutFullFolders(names []string) []string {
	parents := map[string]bool{}
	for _, name := range names {
		parents[path.Dir(strings.TrimSuffix(name, "/"))+"/"] = true
	}
	return filter(names, func(name string) bool { return !parents[name] })
}
