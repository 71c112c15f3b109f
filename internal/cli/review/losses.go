package review

// This file names the listed files that machines lose with a push, a rollback or a label.
// Only "pacectl diff" knows whether a machine then deletes, restores or leaves a file.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// losses collects the machines that lose the same paths.
type losses struct {
	paths []string            // one phrase for each group of machines, such as "/etc/motd and /etc/issue"
	names map[string][]string // of the machines, by that phrase
}

func (l *losses) add(name string, before, after []list.Entry) {
	lost := list.Lost(before, after)
	if len(lost) == 0 {
		return
	}

	slices.Sort(lost)
	paths := ui.List(lost)
	if l.names == nil {
		l.names = map[string][]string{}
	}
	if l.names[paths] == nil {
		l.paths = append(l.paths, paths)
	}
	l.names[paths] = append(l.names[paths], name)
}

// lines returns a sentence for each of the first few groups.
func (l *losses) lines() (lines []string) {
	const most = 5
	others := 0
	for i, paths := range l.paths {
		if i < most {
			lines = append(lines, fmt.Sprintf("No longer listed for %s: %s", ui.List(l.names[paths]), paths))
		} else {
			others += len(l.names[paths])
		}
	}
	if others > 0 {
		lines = append(lines, "Other files are no longer listed for "+ui.Count(others, "more machine")+".")
	}
	return lines
}

// losses names the paths that the proposal's machines lose. next returns the proposal's list, and whether that is
// known. It is called only if a machine has listed files now.
func (c *comparer) losses(next func() (list.List, bool)) []string {
	hasEntries := func(count api.PushCount) bool {
		if c.fleet.Push(count.Push).Archive == c.proposal.Archive {
			return false
		}
		current, _ := c.listOf(count.Push)
		return len(current.Entries) > 0
	}
	if c.proposal.Count(hasEntries) == 0 {
		return nil
	}
	after, isKnown := next()
	if !isKnown {
		return nil
	}
	selected, err := c.fleet.Session.List(api.MachineQuery{Filters: c.proposal.Only})
	if err != nil {
		c.fleet.Session.UI.Note("cannot tell which files the machines lose: %s", api.FailureOf(err).Reason)
		return nil
	}

	var lost losses
	var edited []string
	for _, m := range selected.Members {
		before := c.lists[m.Push].list
		lost.add(c.fleet.Name(m), before.For(listMachine(m)), after.For(listMachine(m)))
		if m.Drift != "" {
			edited = append(edited, c.fleet.Name(m))
		}
	}

	lines := lost.lines()
	if len(edited) > 0 {
		lines = append(lines, "Somebody has edited files on "+ui.List(edited)+". A listed file is saved and "+
			"overwritten, even if the push fails. A file that is no longer listed stays.")
	}
	return lines
}

// LossesByRollback names the paths that machines lose with a rollback to the push with this number.
func LossesByRollback(f *session.Fleet, p Proposal, number int) []string {
	c := newComparer(f, p)
	return c.losses(func() (list.List, bool) { return c.listOf(number) })
}

// LossesByLabels names the paths that members lose with an edit of their labels. The edit may also move a machine to
// another push. A machine that no push selects any more applies nothing, and so loses nothing.
func LossesByLabels(f *session.Fleet, members []session.Member, edit fleet.LabelEdit) []string {
	c := newComparer(f, Proposal{})
	var lost losses
	for _, m := range members {
		edited := m
		edited.Labels = edit.AppliedTo(m.Labels)
		pushes := f.PushesFor(edited)
		before, _ := c.listOf(m.Push)
		if len(before.Entries) == 0 || len(pushes) == 0 {
			continue
		}
		if after, isKnown := c.listOf(pushes[0].Number); isKnown {
			lost.add(f.Name(m), before.For(listMachine(m)), after.For(listMachine(edited)))
		}
	}
	return lost.lines()
}

func listMachine(m session.Member) list.Machine {
	system, _, _ := strings.Cut(m.Platform, "/")
	return list.Machine{ID: m.ID, Labels: m.Labels, OS: system}
}

// pushedList is the list of an earlier push.
type pushedList struct {
	list    list.List
	isKnown bool
}

// listOf returns the list of a push, which is empty if the push has none. If it cannot tell, it says so once and
// returns false. It also returns false for a push that the history lacks.
func (c *comparer) listOf(number int) (_ list.List, isKnown bool) {
	result, wasAsked := c.lists[number]
	push := c.fleet.Push(number)
	if wasAsked || push.Number == 0 {
		return result.list, result.isKnown
	}

	err := c.askLeader(func(ctx context.Context) (err error) {
		result.list, err = listEntries(ctx, c.fleet.Session.Send, push)
		return err
	})
	if err != nil {
		c.fleet.Session.UI.Note("cannot tell which files #%d places: %s", number, api.FailureOf(err).Reason)
	}
	result.isKnown = err == nil
	c.lists[number] = result
	return result.list, result.isKnown
}

// listEntries fetches all pages of a push's list. It accepts only valid paths, which bounds their length.
func listEntries(ctx context.Context, send api.Caller, push api.Pushed) (list.List, error) {
	hasInvalidPath := func(entry list.Entry) bool {
		clean, err := list.CleanPath(entry.To)
		return err != nil || clean != entry.To
	}

	var entries []list.Entry
	for ctx.Err() == nil {
		page, err := api.ListEntries.Call(ctx, send, api.FilesRequest{Number: push.Number, Skip: len(entries)})
		if err != nil {
			return list.List{}, err
		}
		entries = append(entries, page.Entries...)
		isStuck := len(page.Entries) == 0 && len(entries) < page.Total
		isTooLong := len(entries) > page.Total || page.Total > signed.MaxEntries
		isInvalid := page.Serial != push.At || slices.ContainsFunc(page.Entries, hasInvalidPath)
		if isInvalid || isStuck || isTooLong {
			return list.List{}, fmt.Errorf("the leader sent an invalid list for #%d", push.Number)
		}
		if len(entries) == page.Total {
			return list.List{Entries: entries}, nil
		}
	}
	return list.List{}, ctx.Err()
}
