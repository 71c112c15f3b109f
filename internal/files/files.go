// Package files places the files that a bundle lists, and takes them back. It runs as root, for package executor.
//
// Package list has the signed list and the templates. Package ledger decides what happens to each path, and package
// disk changes a path safely. This package does the steps in an order that survives a crash.
package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"pace-node/internal/files/disk"
	"pace-node/internal/files/ledger"
	"pace-node/internal/system/durable"
)

// ledgerFile is in Machine.Dir.
const ledgerFile = "placed-files.json"

// Machine is where files are placed.
type Machine struct {
	Dir   string // root's own folder, for the ledger and the saved copies
	Tree  disk.Tree
	Flush func() error // writes all cached data to the disks
}

// Placer is a machine with its ledger. Only one Placer may change a machine at a time.
type Placer struct {
	Machine
	ledger   ledger.Ledger
	isUnused bool // the saved ledger has no path
}

// Open reads the ledger. lastGood is the number of the machine's last successful attempt, or 0.
// Files that were placed for another fleet are forgotten, so they stay.
func (m Machine) Open(fleet string, lastGood int64) (*Placer, error) {
	p := &Placer{Machine: m}
	path := filepath.Join(m.Dir, ledgerFile)
	err := durable.ReadJSON(path, &p.ledger)
	p.isUnused = len(p.ledger.Records) == 0 && len(p.ledger.Folders) == 0
	if p.ledger.Records == nil || p.ledger.Fleet != fleet {
		p.ledger = ledger.Ledger{Fleet: fleet, Records: map[string]ledger.Record{}}
	}
	for _, record := range p.ledger.Records {
		if len(record.Versions) == 0 {
			err = errors.New("it is incomplete")
		}
		if record.Original != nil && !p.hasCopy(*record.Original) {
			record.Original.Lost = true
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w; to forget which files were placed, delete it", path, err)
	}

	p.ledger.Settle(lastGood)
	return p, nil
}

// IsUnused reports whether a bundle without a list need not call Place or Revert.
// It describes the saved ledger, because what Open has settled must be saved before the next attempt succeeds.
func (p *Placer) IsUnused() bool { return p.isUnused }

func (p *Placer) save() error {
	p.Tree.Failpoint("save ledger")
	if err := durable.WriteJSON(filepath.Join(p.Dir, ledgerFile), p.ledger, 0o600); err != nil {
		return fmt.Errorf("cannot save the list of placed files: %w", err)
	}
	return nil
}

// work is one call of Place or Revert.
type work struct {
	*Placer
	ctx    context.Context
	target Target
	pass   ledger.Pass
	out    io.Writer
	owners map[string]ledger.Owner // by their names in the list
	failed error                   // the first failure

	// These map a path without links to the listed path that ends there, or that has it anywhere on its route.
	endsAt, passes map[string]string
}

func (p *Placer) newWork(ctx context.Context, target Target, origin ledger.Origin, out io.Writer) *work {
	pass := ledger.Pass{Origin: origin, Now: time.Now(), Self: ledger.Owner{UID: os.Geteuid(), GID: os.Getegid()}}
	return &work{
		Placer: p, ctx: ctx, target: target, pass: pass, out: out, owners: map[string]ledger.Owner{},
		endsAt: map[string]string{}, passes: map[string]string{},
	}
}

// Place gives the machine the files of target, and takes back all others. It prints what it does to out, and stops at
// the first failure. origin describes the attempt. Run DueCommands next.
func (p *Placer) Place(ctx context.Context, target Target, origin ledger.Origin, out io.Writer) error {
	if p.ledger.Attempt != origin.Attempt { // The copies that this attempt saves stay until the next one.
		p.pruneCopies()
	}
	p.ledger.Attempt = origin.Attempt
	return p.newWork(ctx, target, origin, out).run()
}

// Revert is Place for the last successful attempt, after a later one has failed. It does as much as it can, even on a
// full disk, and returns the first failure. Run DueCommands next, and after a success call EndRevert.
//
// With an empty target, it takes back only the files that no successful attempt has listed.
func (p *Placer) Revert(ctx context.Context, target Target, origin ledger.Origin, out io.Writer) error {
	p.ledger.Attempt = 0
	w := p.newWork(ctx, target, origin, out)
	w.pass.Revert = true
	return w.run()
}

// EndRevert forgets the failed attempt. It returns the paths that stay as that attempt has left them.
func (p *Placer) EndRevert(target Target) (unreverted []string) {
	unreverted = p.ledger.EndRevert(target.Wants)
	_ = p.save() // An outdated ledger only makes the next attempt look at more paths.
	return unreverted
}

// DueCommands returns the commands that must run now, in order. Call Ran for each that need not run again.
func (p *Placer) DueCommands(target Target, origin ledger.Origin) []ledger.DueCommand {
	return p.ledger.DueCommands(target.Wants, origin)
}

// Ran records that a command is no longer due.
func (p *Placer) Ran(command ledger.DueCommand) {
	p.ledger.Ran(command.Text)
	_ = p.save() // At worst, the command runs again.
}

// run takes old files back first, and only then looks at the new ones. An old file may be where a new folder belongs,
// or may be the same file under another path, as /lib/shop.service and /usr/lib/shop.service are.
func (w *work) run() error {
	if w.ledger.Writing {
		for path := range w.ledger.Records {
			w.Tree.RemoveTemporary(path)
		}
	}

	var changes []change
	for _, path := range w.ledger.Unlisted(w.target.Wants) {
		changes = w.prepare(changes, ledger.Want{Path: path}, w.decideTakeBack)
	}
	w.carryOut(changes)
	w.removeFolders()

	changes = nil
	for _, want := range w.target.Wants {
		changes = w.prepare(changes, want, w.decidePlace)
	}
	w.carryOut(changes)
	w.removeFolders() // An entry with "absent" may have emptied one.

	w.ledger.Writing = false
	if err := w.save(); err != nil && !w.pass.Revert {
		w.fail(err)
	}
	return cmp.Or(w.ctx.Err(), w.failed)
}

func (w *work) fail(err error) {
	fmt.Fprintln(w.out, err)
	if w.failed == nil {
		w.failed = err
	}
}

// stopped reports whether no further path may change.
func (w *work) stopped() bool { return w.ctx.Err() != nil || (w.failed != nil && !w.pass.Revert) }

// change is the decision about one path.
type change struct {
	ledger.Step
	want  ledger.Want // has only the path if the list lacks it
	found disk.Sight

	decide decider
	before ledger.Record // from before the decision; it has no versions if the ledger lacked the path
}

func (w *work) look(want ledger.Want) (disk.Sight, error) {
	record := w.ledger.Records[want.Path]
	most := max(ledger.MaxCopy, want.Size)
	for _, version := range record.Versions {
		most = max(most, version.Size)
	}
	return w.Tree.Look(w.ctx, want.Path, record.Seen, most)
}

func (w *work) decideTakeBack(want ledger.Want, found disk.Sight) (ledger.Step, error) {
	return w.pass.TakeBack(w.ledger.Records[want.Path], found.Found), nil
}

func (w *work) decidePlace(want ledger.Want, found disk.Sight) (ledger.Step, error) {
	if found.Blocked != nil {
		return ledger.Step{}, found.Blocked
	}
	if other := w.claimRoute(want.Path, found.Route); other != "" {
		return ledger.Step{}, fmt.Errorf("the list also has %s, and one of them is the other, or leads through it; "+
			"list each file once, by a path without links", other)
	}
	owner, err := w.lookUpOwner(want.Owner)
	if err != nil {
		return ledger.Step{}, err
	}

	// "to: /bin" lacks its final slash. Replacing that link would leave the machine without /bin/sh.
	step := w.pass.Place(w.ledger.Records[want.Path], want, owner, found.Found)
	isForeign := step.Save != nil
	if want.Kind == ledger.File && found.LeadsToFolder && isForeign {
		return ledger.Step{}, errors.New("it is a link to a folder; to place a file in it, end the path with a slash")
	}
	return step, nil
}

// claimRoute records the route of a listed path. If that path is the same file as an earlier one, or if one of the two
// leads through the other, it returns the earlier path.
//
// All paths are looked at before any changes, so no entry may change what another one finds. With a new target for the
// link /srv/current, /srv/current/conf would overwrite a file that was never looked at, and so never saved.
func (w *work) claimRoute(path string, route []string) (other string) {
	for i, name := range route {
		earlier := w.endsAt[name]
		if i == len(route)-1 {
			earlier = w.passes[name]
		}
		if earlier != "" && earlier != path {
			return earlier
		}
	}

	for i, name := range route {
		w.passes[name] = path
		if i == len(route)-1 {
			w.endsAt[name] = path
		}
	}
	return ""
}

type decider func(ledger.Want, disk.Sight) (ledger.Step, error)

// prepare decides about one path, saves its foreign content, and puts the decision into the ledger in memory.
// If the path must change, prepare adds it to changes.
func (w *work) prepare(changes []change, want ledger.Want, decide decider) []change {
	if w.stopped() {
		return changes
	}

	// A daemon may rewrite the file while we read it, which is no reason to fail.
	const tries = 5
	c := change{want: want, decide: decide, before: w.ledger.Records[want.Path]}
	err := disk.ErrOtherContent
	for try := 0; try < tries && errors.Is(err, disk.ErrOtherContent); try++ {
		if c.found, err = w.look(want); err == nil {
			c.Step, err = decide(want, c.found)
		}
		if err == nil && c.Save != nil {
			err = w.saveCopy(want.Path, *c.Save)
		}
	}
	if err != nil {
		w.fail(fmt.Errorf("cannot change %s: %w", want.Path, err))
		return changes
	}

	c.Record.Seen = c.found.Seen
	w.ledger.Records[want.Path] = c.Record
	if c.Action == ledger.Leave {
		fmt.Fprintf(w.out, "left %s as it is, because %s%s\n", want.Path, c.Why, w.describeOriginal(c.Record))
	}
	if !c.Changes() {
		return changes
	}

	for _, folder := range c.found.Missing {
		if !slices.Contains(w.ledger.Folders, folder) {
			w.ledger.Folders = append(w.ledger.Folders, folder)
		}
	}
	return append(changes, c)
}

// carryOut saves the ledger, changes the paths, and waits for the disk.
func (w *work) carryOut(changes []change) {
	if len(changes) == 0 {
		return
	}
	w.saveDecisions()

	done := map[string]ledger.Record{}
	for _, c := range changes {
		if w.stopped() {
			w.withdraw(c)
			continue
		}

		// Copying large files may have taken minutes. If somebody has edited this file since, save that edit too.
		if now, err := w.look(c.want); err == nil && now.Content != c.found.Content {
			w.withdraw(c)
			again := w.prepare(nil, c.want, c.decide)
			if len(again) == 0 {
				continue
			}
			c = again[0]
			if w.saveDecisions(); w.stopped() {
				w.withdraw(c)
				continue
			}
		}

		record := c.Done()
		var err error
		if record.Seen, err = w.write(c); err != nil {
			w.fail(fmt.Errorf("cannot change %s: %w", c.want.Path, err))
			w.withdraw(c)
			continue
		}
		done[c.want.Path] = record
		fmt.Fprintln(w.out, w.describe(c))
	}

	// The ledger may say that a file is taken back only once a power cut cannot undo that.
	w.Tree.Failpoint("flush")
	if err := w.Flush(); err != nil {
		w.fail(err)
		return
	}
	maps.Copy(w.ledger.Records, done)
}

// saveDecisions saves the ledger before files change. A revert goes on if that fails. The saved ledger has the previous
// files too, and the failed attempt's files may be what fills the disk.
func (w *work) saveDecisions() {
	if w.stopped() {
		return
	}
	w.ledger.Writing = true
	if err := w.save(); err != nil && !w.pass.Revert {
		w.fail(err)
	}
}

// withdraw forgets a change that was not made. So its command is not due, and restarts no service without a reason.
func (w *work) withdraw(c change) {
	w.ledger.Records[c.want.Path] = c.before
	if len(c.before.Versions) == 0 {
		delete(w.ledger.Records, c.want.Path)
	}
}

func (w *work) write(c change) (ledger.Seen, error) {
	if c.Content.Kind == ledger.Nothing {
		return ledger.Seen{}, w.Tree.Remove(w.ctx, c.want.Path)
	}
	if c.Content.Kind == ledger.Link {
		return ledger.Seen{}, w.Tree.WriteLink(w.ctx, c.want.Path, c.Content.Target, c.Access)
	}

	source, err := w.openSource(c)
	if err != nil {
		return ledger.Seen{}, err
	}
	defer source.Close()
	seen, err := w.Tree.WriteFile(w.ctx, c.want.Path, source, c.Content, c.Access)
	if errors.Is(err, disk.ErrOtherContent) {
		err = fmt.Errorf("its source %s has changed; scripts must leave listed files alone", source.Name())
	}
	return seen, err
}

// openSource opens the file that has the new content of a change. The caller must verify that content, because a
// script may have changed its bundle's folder, or given it to another user.
func (w *work) openSource(c change) (*os.File, error) {
	dir, name := w.target.Dir, c.want.Source
	if c.Action == ledger.Restore {
		dir, name = filepath.Split(w.copyPath(*c.Record.Original))
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("its source %s is gone", filepath.Join(dir, name))
	}
	return file, err
}

// describe returns the line of output for a change that was made.
func (w *work) describe(c change) string {
	verbs := map[ledger.Action]string{
		ledger.Add: "added", ledger.Replace: "replaced", ledger.Remove: "removed", ledger.Restore: "restored",
	}
	line := verbs[c.Action] + " " + c.want.Path
	switch {
	case c.Save != nil && c.Edited:
		return line + "; somebody had changed it, and " + w.describeCopy(*c.Save)
	case c.Save != nil:
		return line + "; " + w.describeCopy(*c.Save)
	}
	return line
}

func (w *work) describeOriginal(record ledger.Record) string {
	if record.Original == nil || record.Original.Lost {
		return ""
	}
	return "; " + w.describeCopy(*record.Original)
}

// removeFolders deletes the folders that we have made, once they are empty and no file of the target belongs there.
func (w *work) removeFolders() {
	needed := map[string]bool{}
	for _, want := range w.target.Wants {
		for folder := filepath.Dir(want.Path); want.Kind != ledger.Nothing && !needed[folder]; {
			needed[folder] = true
			folder = filepath.Dir(folder)
		}
	}

	var kept []string
	for _, folder := range slices.Backward(slices.Sorted(slices.Values(w.ledger.Folders))) { // subfolders first
		if needed[folder] || w.stopped() || !w.Tree.RemoveEmptyFolder(folder) {
			kept = append(kept, folder)
		}
	}
	w.ledger.Folders = kept
}

// lookUpOwner turns an entry's owner into numbers.
func (w *work) lookUpOwner(names string) (ledger.Owner, error) {
	if owner, known := w.owners[names]; known {
		return owner, nil
	}

	const advice = "create it in the script before-files, or name its number"
	userID, groupID, _ := strings.Cut(names, ":")
	if _, isNumber := parseID(userID); !isNumber {
		account, err := user.Lookup(userID)
		if err != nil {
			return ledger.Owner{}, fmt.Errorf("the user %s does not exist; %s", userID, advice)
		}
		userID = account.Uid
	}
	if _, isNumber := parseID(groupID); !isNumber {
		group, err := user.LookupGroup(groupID)
		if err != nil {
			return ledger.Owner{}, fmt.Errorf("the group %s does not exist; %s", groupID, advice)
		}
		groupID = group.Gid
	}

	var owner ledger.Owner
	owner.UID, _ = parseID(userID)
	owner.GID, _ = parseID(groupID)
	w.owners[names] = owner
	return owner, nil
}

// parseID reads the number of a user or a group. An empty text is ledger.NotNamed.
func parseID(text string) (id int, ok bool) {
	if text == "" {
		return ledger.NotNamed, true
	}
	id, err := strconv.Atoi(text)
	return id, err == nil && id >= 0
}
