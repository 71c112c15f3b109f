package review

// Before a push is signed, its folder is compared with the pushes that it replaces. If the new push would undo a hotfix
// (a push with --only) or a rollback, the operator must confirm it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// reviewTimeout limits all requests of one review together. The leader must unpack an earlier push to list its files,
// and a stolen key can push an archive that takes long to list.
const reviewTimeout = 15 * time.Second

var errSlowList = errors.New("the leader did not list its files in time")

// comparer compares a folder with earlier pushes.
type comparer struct {
	fleet    *session.Fleet
	proposal Proposal      // the new push, which is not signed yet
	files    []signed.File // of the folder

	timeLeft time.Duration
	results  map[int]comparison // by the number of the push
	lists    map[int]pushedList // by the number of the push
}

// comparison is how the folder differs from one push, or why that is unknown.
type comparison struct {
	preview *api.PushPreview
	err     error
}

func newComparer(f *session.Fleet, p Proposal) *comparer {
	return &comparer{
		fleet: f, proposal: p, timeLeft: reviewTimeout,
		results: map[int]comparison{}, lists: map[int]pushedList{},
	}
}

// replaced returns the pushes that the proposal replaces on some machine. It leaves out pushes with the same files.
func (c *comparer) replaced() []api.Pushed {
	return slicesx.Filter(c.fleet.Pushes(), func(push api.Pushed) bool {
		return c.proposal.Replaces(push) > 0 && push.Archive != c.proposal.Archive
	})
}

// changes says which of the folder's files differ from each push that it replaces.
func (c *comparer) changes() (lines []string) {
	for _, push := range c.replaced() {
		if names, ok := c.differing(push); ok {
			machines := ui.Count(c.proposal.Replaces(push), "machine")
			lines = append(lines, fmt.Sprintf("Files that differ from %s, on %s: %s",
				session.DescribePush(push), machines, cmp.Or(ui.List(names), "none")))
		}
	}
	return lines
}

// objections returns a sentence for each hotfix or rollback that the folder would undo, or might undo.
func (c *comparer) objections() (lines []string) {
	for _, push := range c.replaced() {
		isRollback := push.Restores != 0
		isHotfix := len(push.Only) > 0 && push.Outcome != api.PushStopped
		gitDecides := c.proposal.InGit && push.Commit != "" && !push.Uncommitted // See lackedPush.
		if isRollback || (isHotfix && !gitDecides) {
			if names := c.undoneFiles(push); len(names) > 0 {
				lines = append(lines, fmt.Sprintf("Your folder has %s as before %s, so this undoes that change.",
					ui.List(names), session.DescribePush(push)))
			}
		}
	}

	if c.timeLeft <= 0 {
		lines = append(lines, fmt.Sprintf("The folder was not compared with the earlier pushes within %s, "+
			"so this push may undo a hotfix or a rollback.", display.Span(reviewTimeout)))
	}
	return lines
}

// undoneFiles returns the files that a push has changed, and that the folder has as they were before that push.
// A file that both lack counts as the same.
//
// Say #8 broke nginx.conf, and #9 rolled that back. A rollback does not change the folder, so it may still have the
// nginx.conf of #8. If it has a third version, that is probably the fix, and a pipeline must be able to push it.
func (c *comparer) undoneFiles(push api.Pushed) []string {
	changed, _ := c.differing(push)
	if len(changed) == 0 {
		return nil
	}

	// Files cannot have a change that is newer than they are. Say staging runs #7, and production then gets the
	// hotfix #8. The files of #7 lack it.
	for _, other := range slices.Backward(c.fleet.Pushes()) { // oldest first
		if other.Archive == push.Archive {
			break
		}
		if other.Archive == c.proposal.Archive && other.Targets > 0 {
			return changed
		}
	}

	for _, before := range c.fleet.Pushes() {
		if before.Number >= push.Number || !slices.Contains(push.Before, before.Number) {
			continue
		}
		unlike, ok := c.differing(before)
		undone := slicesx.Filter(changed, func(name string) bool {
			_, differs := slices.BinarySearch(unlike, name)
			return !differs
		})
		if ok && len(undone) > 0 {
			return undone
		}
	}
	return nil
}

// differing returns the sorted names of the files that the folder adds to a push, changes or removes.
// If it cannot tell, it says so once and returns false. A push must stay possible if the leader has lost a bundle.
func (c *comparer) differing(push api.Pushed) (names []string, ok bool) {
	_, isRepeat := c.results[push.Number]
	preview, err := c.compare(push)
	if err != nil {
		if !isRepeat {
			c.fleet.Session.UI.Note("cannot compare the folder with #%d: %s", push.Number, api.FailureOf(err).Reason)
		}
		return nil, false
	}

	names = WithoutFullFolders(slices.Concat(preview.Added, preview.Changed, preview.Removed))
	slices.Sort(names)
	return names, true
}

// compare returns how the folder differs from a push. It asks the leader at most once for each push.
func (c *comparer) compare(push api.Pushed) (*api.PushPreview, error) {
	result, isKnown := c.results[push.Number]
	if !isKnown {
		theirs, err := c.filesOf(push)
		result = comparison{preview: compareFiles(theirs, c.files), err: err}
		c.results[push.Number] = result
	}
	return result.preview, result.err
}

// filesOf returns the files of a push. The preview of a push passes the zero value if the machines have no push yet.
// filesOf then returns no files, so that all of the folder's files count as added.
func (c *comparer) filesOf(push api.Pushed) (files []signed.File, err error) {
	switch {
	case push.Number == 0:
		return nil, nil
	case push.Archive == c.proposal.Archive:
		return c.files, nil
	}

	err = c.askLeader(func(ctx context.Context) (err error) {
		files, err = listFiles(ctx, c.fleet.Session.Send, push)
		return err
	})
	return files, err
}

// askLeader runs a request, and subtracts its time from c.timeLeft.
func (c *comparer) askLeader(request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.fleet.Session.Ctx, c.timeLeft)
	defer cancel()

	began := time.Now()
	err := request(ctx)
	c.timeLeft -= time.Since(began)
	if err != nil && c.timeLeft <= 0 {
		return errSlowList
	}
	return err
}

// listFiles fetches all pages of a push's files.
func listFiles(ctx context.Context, send api.Caller, push api.Pushed) (files []signed.File, err error) {
	for ctx.Err() == nil {
		page, err := api.ListFiles.Call(ctx, send, api.FilesRequest{Number: push.Number, Skip: len(files)})
		if err != nil {
			return nil, err
		}
		isOtherPush := page.Serial != push.At // Both are the time at which the push was signed.
		if isOtherPush || len(page.Files) == 0 || page.Total > signed.MaxEntries {
			return nil, fmt.Errorf("the leader sent an invalid list of the files of #%d", push.Number)
		}

		files = append(files, page.Files...)
		if len(files) >= page.Total {
			return files, nil
		}
	}
	return nil, ctx.Err()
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

// WithoutFullFolders drops a folder from names if names also lists something in that folder. A folder's name ends in /.
// For example, "etc/", "etc/motd" and "logs/" become "etc/motd" and "logs/".
func WithoutFullFolders(names []string) []string {
	parents := map[string]bool{}
	for _, name := range names {
		parents[path.Dir(strings.TrimSuffix(name, "/"))+"/"] = true
	}
	return slicesx.Filter(names, func(name string) bool { return !parents[name] })
}
