package cli

// Before a push is signed, its folder is compared with earlier pushes. If the new push would undo a hotfix (a push
// with --only) or a rollback, the operator must confirm it.
//
// The leader must unpack each earlier push to list its files, and a stolen key can push an archive that takes long to
// list. So every comparison has a time limit.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

const (
	// reviewTimeout limits all comparisons of one push together. After that, the operator must confirm the push.
	reviewTimeout = 15 * time.Second
	// optionalReviewTimeout is a separate limit for the comparisons that the review can do without (see isOptional).
	// After that, the push goes on without a question.
	optionalReviewTimeout = 2 * time.Second
)

var errSlowList = errors.New("the leader did not list its files in time")

// fileReview compares a folder with earlier pushes.
type fileReview struct {
	fleet    *session.Fleet
	proposal proposal      // the new push, which is not signed yet
	files    []signed.File // of the folder
	// confirmed means that no question will follow, so the comparisons only inform.
	confirmed bool

	timeLeft         time.Duration
	optionalTimeLeft time.Duration
	results          map[int]comparison // by the number of the push
	lists            map[int]pushedList // by the number of the push
	timedOut         []string           // the pushes for which timeLeft was too short, such as "#43"
}

// comparison is how the folder differs from one push, or why that is unknown.
type comparison struct {
	preview *api.PushPreview
	err     error
}

func newFileReview(f *session.Fleet, p proposal, files []signed.File) *fileReview {
	return &fileReview{
		fleet: f, proposal: p, files: files,
		timeLeft: reviewTimeout, optionalTimeLeft: optionalReviewTimeout,
		results: map[int]comparison{}, lists: map[int]pushedList{},
	}
}

// replaced returns the pushes that the proposal replaces on some machine. It leaves out pushes with the same files.
func (r *fileReview) replaced() []api.Pushed {
	return slicesx.Filter(r.fleet.Pushes(), func(push api.Pushed) bool {
		return r.proposal.replaces(push) > 0 && push.Archive != r.proposal.archive
	})
}

// changes says which of the folder's files differ from each push that it replaces.
func (r *fileReview) changes() (lines []string) {
	for _, push := range r.replaced() {
		if names, ok := r.differing(push); ok {
			lines = append(lines, fmt.Sprintf("Files that differ from %s, on %s: %s",
				describePush(push), ui.Count(r.proposal.replaces(push), "machine"), cmp.Or(ui.List(names), "none")))
		}
	}
	return lines
}

// objections returns a sentence for each hotfix or rollback that the folder would undo, or might undo.
func (r *fileReview) objections() (lines []string) {
	var changed []string
	for _, push := range r.replaced() {
		names, _ := r.differing(push)
		changed = append(changed, names...)
		if older := r.filesSameAsIn(r.beforeHotfix(push), names); len(older) > 0 {
			lines = append(lines, fmt.Sprintf("Your folder has %s as before %s, so this undoes that change.",
				ui.List(older), describePush(push)))
		}
	}
	slices.Sort(changed)

	// A rollback does not change the folder, so the bad files are usually still there. Say #8 broke nginx.conf, and #9
	// rolled that back. Object if the folder's nginx.conf differs from #9's, and is the same as #8's.
	for _, push := range r.fleet.Pushes() {
		rolledBack := r.rolledBackBy(push)
		if len(rolledBack) == 0 || len(changed) == 0 {
			continue
		}
		names, _ := r.differing(push)
		names = slicesx.Filter(names, func(name string) bool { return containsSorted(changed, name) })
		if repeated := r.filesSameAsIn(rolledBack, names); len(repeated) > 0 {
			lines = append(lines,
				fmt.Sprintf("This repeats a change to %s that #%d has rolled back.", ui.List(repeated), push.Number))
		}
	}

	if len(r.timedOut) > 0 {
		lines = append(lines, fmt.Sprintf("The folder was not compared with %s within %s, "+
			"so this push may undo a hotfix or a rollback.", ui.List(r.timedOut), display.Span(reviewTimeout)))
	}
	return lines
}

// isOptional reports whether the review can do without the files of a push. Two things must both be true:
//   - The files come from a limited key. Such a key must not be able to hold up a push to other machines.
//   - The comparison cannot lead to a question, because the push is for other machines, or no question will follow.
//
// Say CI has pushed #7 to staging. For a push to production, #7 is optional, and so is a rollback of staging to #7.
// For a push that is already confirmed, #7 is optional even on staging.
func (r *fileReview) isOptional(push api.Pushed) bool {
	mayNeedQuestion := !r.confirmed && r.concerns(push)
	filesFromLimitedKey := r.firstWithFilesOf(push).Limited
	return filesFromLimitedKey && !mayNeedQuestion
}

// concerns reports whether the proposal replaces push, or a successor of push. Say staging had #7, and now has #9.
// A proposal for staging concerns both #7 and #9.
func (r *fileReview) concerns(push api.Pushed) bool {
	return slices.ContainsFunc(r.fleet.Pushes(), func(target api.Pushed) bool {
		isOrFollows := target.Number == push.Number || slices.Contains(target.Before, push.Number)
		return isOrFollows && r.proposal.replaces(target) > 0
	})
}

// firstWithFilesOf returns the oldest push that has the same files as a push. That may be the push itself.
func (r *fileReview) firstWithFilesOf(push api.Pushed) api.Pushed {
	first := push
	for _, other := range r.fleet.Pushes() {
		if other.Archive == push.Archive && other.Number < first.Number {
			first = other
		}
	}
	return first
}

// beforeHotfix returns the pushes whose files are older than a hotfix: those that the hotfix's machines had before, and
// those that other machines still have. It returns nothing for a push to all machines, and for a stopped push.
// It also returns nothing if both the hotfix and the folder come from git. lackedPush then compares their commits.
func (r *fileReview) beforeHotfix(hotfix api.Pushed) []api.Pushed {
	gitDecides := r.proposal.inGit && hotfix.Commit != "" && !hotfix.Uncommitted
	if len(hotfix.Only) == 0 || hotfix.Outcome == api.PushStopped || gitDecides {
		return nil
	}

	first := r.firstWithFilesOf(hotfix).Number
	return slicesx.Filter(r.fleet.Pushes(), func(push api.Pushed) bool {
		// Skip an optional push, or a push to production would depend on files from a key that is limited to staging.
		// But keep it if it has exactly the folder's files, because that comparison needs no files from the leader.
		if r.isOptional(push) && push.Archive != r.proposal.archive {
			return false
		}
		isOrWasTarget := push.Targets > 0 || slices.Contains(hotfix.Before, push.Number)
		return push.Number < first && isOrWasTarget
	})
}

// rolledBackBy returns the pushes that a rollback has taken from its machines.
// It returns nothing for another kind of push. It also returns nothing for a rollback that is no online machine's
// target, because the leader then leaves rollback.Before empty.
// The rollback of a limited key counts only for its own machines, because a stolen key can roll back anything.
func (r *fileReview) rolledBackBy(rollback api.Pushed) []api.Pushed {
	if rollback.Limited && r.proposal.replaces(rollback) == 0 {
		return nil
	}
	return slicesx.Filter(r.fleet.Pushes(), func(push api.Pushed) bool {
		isRollback := rollback.Restores != 0 // Restores is the number of the push that a rollback brings back.
		isAfterRestored := isRollback && push.Number > rollback.Restores
		return isAfterRestored && slices.Contains(rollback.Before, push.Number)
	})
}

// filesSameAsIn returns those of the named files that are the same in the folder and in one of the pushes.
// A file that both lack counts as the same. The result is for the first push that has any such file.
func (r *fileReview) filesSameAsIn(pushes []api.Pushed, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	for _, push := range pushes {
		unlike, ok := r.differing(push)
		if !ok {
			continue
		}
		same := slicesx.Filter(names, func(name string) bool { return !containsSorted(unlike, name) })
		if len(same) > 0 {
			return same
		}
	}
	return nil
}

// differing returns the sorted names of the files that the folder adds to a push, changes or removes.
// If it cannot tell, it says so once and returns false. A push must stay possible if the leader has lost a bundle.
func (r *fileReview) differing(push api.Pushed) (names []string, ok bool) {
	_, isRepeat := r.results[push.Number]
	preview, err := r.compare(push)
	if err != nil {
		if !isRepeat {
			r.fleet.Session.UI.Note("cannot compare the folder with #%d: %s", push.Number, api.FailureOf(err).Reason)
		}
		return nil, false
	}

	names = withoutFullFolders(slices.Concat(preview.Added, preview.Changed, preview.Removed))
	slices.Sort(names)
	return names, true
}

// compare returns how the folder differs from a push. It asks the leader at most once for each push.
func (r *fileReview) compare(push api.Pushed) (*api.PushPreview, error) {
	result, isKnown := r.results[push.Number]
	if !isKnown {
		theirs, err := r.filesOf(push)
		result = comparison{preview: compareFiles(theirs, r.files), err: err}
		r.results[push.Number] = result
	}
	return result.preview, result.err
}

// filesOf returns the files of a push. The preview of a push passes the zero value if the machines have no push yet.
// filesOf then returns no files, so that all of the folder's files count as added.
func (r *fileReview) filesOf(push api.Pushed) (files []signed.File, err error) {
	switch {
	case push.Number == 0:
		return nil, nil
	case push.Archive == r.proposal.archive:
		return r.files, nil
	}

	err = r.askLeader(push, func(ctx context.Context) (err error) {
		files, err = listFiles(ctx, r.fleet.Session.Send, push)
		return err
	})
	return files, err
}

// askLeader runs a request about a push, and subtracts its time from r.timeLeft, or from r.optionalTimeLeft.
func (r *fileReview) askLeader(push api.Pushed, request func(context.Context) error) error {
	timeLeft := &r.timeLeft
	if r.isOptional(push) {
		timeLeft = &r.optionalTimeLeft
	}
	ctx, cancel := context.WithTimeout(r.fleet.Session.Ctx, *timeLeft)
	defer cancel()

	began := time.Now()
	err := request(ctx)
	*timeLeft -= time.Since(began)
	if err == nil || *timeLeft > 0 {
		return err
	}

	// The time is up. That is a reason to ask the operator, unless the push is optional.
	if !r.isOptional(push) && !slices.Contains(r.timedOut, pushName(push.Number)) {
		r.timedOut = append(r.timedOut, pushName(push.Number))
	}
	return errSlowList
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

func containsSorted(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
