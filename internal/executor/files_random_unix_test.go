//go:build unix

package executor_test

// This file plays random histories of one machine on a real folder, and checks the rules of docs/design/files.md.
// It knows nothing of the ledger. It only watches the files, the commands and the status.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/files/ledger"
	"pace-node/internal/format/signed"
)

// TestRandomFileHistories plays PACE_SEQUENCES histories, from PACE_FIRST_SEQUENCE on.
func TestRandomFileHistories(t *testing.T) {
	first, _ := strconv.Atoi(os.Getenv("PACE_FIRST_SEQUENCE"))
	count, err := strconv.Atoi(os.Getenv("PACE_SEQUENCES"))
	if err != nil {
		count = 60
	}

	for seed := first; seed < first+count; seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(t, uint64(seed))
				for range 8 {
					h.step()
				}
			})
		})
	}
}

var (
	listedPaths = []string{"/etc/a", "/etc/b", "/etc/c", "/opt/shop/d", "/opt/shop/conf/e"}
	services    = []string{"", "reload-web", "reload-db"}
)

// nothing is the content of a path that holds nothing. A link's content starts with "-> ".
const nothing = ""

// listed is an entry of a random list.
type listed struct {
	path, kind, text string // kind is "file", "template", "secret", "link" or "absent"
	role, mode, then string
	keep             bool
}

// release is a random bundle.
type release struct {
	file    []byte
	entries []listed
	install string // a path that a package of before-files brings
	apply   string // "ok", "fail" or "reboot"
}

// episode is what the history knows about a path, from the attempt that first lists it until it has left the list.
type episode struct {
	original string
	since    time.Time
	unsure   bool // somebody else has written to the path, or an attempt has not ended, so several results are right
	command  string
}

type history struct {
	*machine
	executor.NoPower
	random *rand.Rand
	root   string
	serial int64
	log    []string

	lastAttempt int64

	role, password string
	boots          int
	blocker        string
	notNow         bool   // the answer of ready
	broken         string // the command that fails
	crashIn        int    // failpoints until the next crash; 0 for none
	crash          func()

	latest *release          // the newest push
	good   *release          // of the last successful attempt
	placed map[string]listed // its entries, with the rendered content as text
	modes  map[string]fs.FileMode
	trying map[string]listed // the same for the running attempt
	intact bool              // the machine has nothing of a later attempt

	episodes map[string]*episode
	seen     map[string]string // each path's content at the last look
	work     map[string]bool   // all foreign content, unless a person has overwritten it
	ours     map[string]bool   // all that was ever rendered
	unloaded map[string]bool   // the paths that have changed since their command last ran
	changed  map[string]bool   // the paths that the running attempt has changed
	commands []string          // that it has run
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{
		machine: newMachine(t, ""), random: rand.New(rand.NewPCG(seed, 0)), root: t.TempDir(), role: "web",
		episodes: map[string]*episode{}, seen: map[string]string{}, work: map[string]bool{}, ours: map[string]bool{},
		unloaded: map[string]bool{}, changed: map[string]bool{},
	}
	h.request.Machine = birch.Machine
	h.options = executor.Options{Exec: h.exec, Power: h, FilesRoot: h.root, Failpoint: h.failpoint}
	h.reboot()
	check(t, os.Mkdir(h.root+"/etc", 0o755))
	h.setLabel()
	h.setSecret()
	h.writeForeign(h.pick(listedPaths[:3]...))
	return h
}

func (h *history) CanReboot() bool { return true }
func (h *history) BootID() string  { return strconv.Itoa(h.boots) }
func (h *history) Blocker() string { return h.blocker }

func (h *history) pick(choices ...string) string { return choices[h.random.IntN(len(choices))] }
func (h *history) oneIn(n int) bool              { return h.random.IntN(n) == 0 }
func (h *history) note(format string, args ...any) {
	h.log = append(h.log, fmt.Sprintf(format, args...))
}

func (h *history) expect(holds bool, format string, args ...any) {
	if !holds && !h.t.Failed() {
		h.t.Errorf("%s\nfiles: %q\n%s", fmt.Sprintf(format, args...), h.seen, strings.Join(h.log, "\n"))
	}
}

func (h *history) nextSerial() int64 {
	h.serial++
	return h.serial
}

func (h *history) step() {
	switch h.pick("push", "push", "push", "push", "rollback", "label", "secret", "repair", "edit", "edit", "wait") {
	case "push":
		h.latest = h.sign(h.nextList(), h.pick("ok", "ok", "ok", "fail", "fail", "reboot"))
	case "rollback":
		if h.good != nil {
			h.latest = h.sign(h.good.entries, "ok")
		}
	case "label":
		h.role = h.pick("web", "db")
		h.setLabel()
	case "secret":
		h.setSecret()
	case "repair":
		h.request.Repair = true
		defer func() { h.request.Repair = false }()
	case "edit":
		h.edit()
		return
	case "wait":
		h.note("20 days pass")
		time.Sleep(20 * 24 * time.Hour)
		return
	}
	if h.latest != nil {
		h.attempt(h.latest)
	}
}

func (h *history) setLabel() {
	h.note("role=%s", h.role)
	h.request.LabelChanges = []string{h.key.Labels(h.t, change(h.nextSerial(), birch.Machine, "role="+h.role))}
}

func (h *history) setSecret() {
	h.password = fmt.Sprint("password-", h.nextSerial())
	h.request.Secrets.Signed = []string{signSecret(h.t, h.key, fleet, "password", h.serial, h.password)}
}

// nextList changes a few entries of the newest list.
func (h *history) nextList() (entries []listed) {
	if h.latest != nil {
		entries = slices.Clone(h.latest.entries)
	}
	for range 1 + h.random.IntN(3) {
		entry := listed{
			path: h.pick(listedPaths...), kind: h.pick("file", "file", "template", "secret", "link", "absent"),
			text: fmt.Sprint("ours-", h.random.IntN(3)), role: h.pick("", "", "", "web", "db"),
			then: h.pick(services...), keep: h.oneIn(8),
		}
		if entry.kind != "link" && entry.kind != "absent" {
			entry.mode = h.pick("", "", "0640")
		}
		entries = slices.DeleteFunc(entries, func(old listed) bool { return old.path == entry.path })
		if !h.oneIn(3) {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (h *history) sign(entries []listed, apply string) *release {
	r := &release{entries: entries, apply: apply, install: h.pick("", "", "", "", "/etc/a", "/etc/b", "/etc/c")}
	folder := files{"ready": "#!ready", "before-files": "#!install " + r.install, "apply": "#!" + apply}

	list := []map[string]any{}
	for i, e := range entries {
		entry := map[string]any{"to": e.path, "keep": e.keep}
		source := map[string]string{
			"file": e.text, "template": e.text + " {{ .Labels.role }}", "secret": e.text + ` {{ secret "password" }}`,
		}[e.kind]
		switch name := fmt.Sprint("file", i, ".tmpl"); e.kind {
		case "link":
			entry["link"] = e.text
		case "absent":
			entry["absent"] = true
		default:
			if e.kind == "file" {
				name = strings.TrimSuffix(name, ".tmpl")
			}
			entry["from"], folder[name] = name, source
		}
		for key, value := range map[string]string{"only": "role=" + e.role, "mode": e.mode, "then": e.then} {
			if value != "" && value != "role=" {
				entry[key] = value
			}
		}
		list = append(list, entry)
	}
	if len(entries) > 0 || h.oneIn(2) { // A bundle without a list takes files back too.
		encoded, _ := json.Marshal(map[string]any{"files": list})
		folder["pace.yaml"] = string(encoded)
	}
	r.file = h.key.Bundle(h.t, fleet, h.nextSerial(), folder)
	return r
}

// render returns the entries of r for this machine as it is now, by path. Their text is the expected content.
func (h *history) render(r *release) map[string]listed {
	rendered := map[string]listed{}
	for _, e := range r.entries {
		e.text = map[string]string{
			"file": e.text, "template": e.text + " " + h.role, "secret": e.text + " " + h.password,
			"link": "-> " + e.text, "absent": nothing,
		}[e.kind]
		if e.role == "" || e.role == h.role {
			rendered[e.path] = e
			h.ours[e.text] = true
		}
	}
	return rendered
}

func (h *history) read(path string) string {
	if target, err := os.Readlink(h.root + path); err == nil {
		return "-> " + target
	}
	content, _ := os.ReadFile(h.root + path)
	return string(content)
}

func (h *history) modeOf(path string) fs.FileMode {
	if info, err := os.Lstat(h.root + path); err == nil {
		return info.Mode()
	}
	return 0
}

// look notices what pace-node has changed. At any moment, each file must be whole.
func (h *history) look() {
	for _, path := range listedPaths {
		content := h.read(path)
		if content != h.seen[path] {
			h.note("  %s becomes %q", path, content)
			h.seen[path] = content
			h.changed[path] = true
			h.unloaded[path] = true
		}
		isWhole := content == nothing || h.ours[content] || strings.HasPrefix(content, "foreign-")
		h.expect(isWhole, "%s is not whole", path)
	}
}

func (h *history) writeForeign(path string) {
	content := fmt.Sprint("foreign-", h.nextSerial())
	h.removeForeign(path)
	h.note("  somebody writes %q to %s", content, path)
	check(h.t, os.WriteFile(h.root+path, []byte(content), 0o644))
	h.seen[path] = content
	h.work[content] = true
}

func (h *history) removeForeign(path string) {
	delete(h.work, h.seen[path])
	os.Remove(h.root + path)
	h.seen[path] = nothing
	delete(h.modes, path)
	if e := h.episodes[path]; e != nil {
		e.unsure = true
	}
}

// edit changes or deletes a file by hand. That is drift, and no problem of health.
func (h *history) edit() {
	path := h.pick(listedPaths...)
	if h.modeOf(filepath.Dir(path)) == 0 || h.oneIn(4) {
		h.note("somebody deletes %s", path)
		h.removeForeign(path)
	} else {
		h.writeForeign(path)
	}
	if h.intact {
		h.checkDrift()
	}
}

func (h *history) checkDrift() {
	status, err := h.Check(h.t.Context())
	check(h.t, err)
	var drifted []string
	for path, entry := range h.placed {
		if h.seen[path] != entry.text {
			drifted = append(drifted, path)
		}
	}
	h.expect((len(drifted) > 0) == (status.Drift != ""), "the drift is %q, want %q", status.Drift, drifted)
	h.expect(len(drifted) != 1 || status.Drift == drifted[0], "the drift is %q, want %q", status.Drift, drifted)
}

func (h *history) failpoint(name string) {
	h.look()
	if h.crashIn--; h.crashIn == 0 {
		h.note("  crash before %s", name)
		h.crash()
		runtime.Goexit()
	}
}

func (h *history) exec(_ context.Context, script string, env []string, _ io.Writer) error {
	content, err := os.ReadFile(script)
	if err != nil {
		return err
	}
	text := strings.TrimPrefix(strings.TrimPrefix(string(content), "#!/bin/sh -e\n"), "#!")
	word, argument, _ := strings.Cut(strings.TrimSpace(text), " ")
	if word == "ready" {
		if h.notNow {
			return process75{}
		}
		return nil
	}

	h.failpoint(word)
	defer func() {
		if h.crashIn != 0 { // Otherwise this goroutine is already crashing.
			h.failpoint("the end of " + word)
		}
	}()
	switch word {
	case "install":
		if argument != "" && h.seen[argument] == nothing {
			h.writeForeign(argument)
		}
		if !h.isReverting() {
			h.beginEpisodes()
		}
	case "fail":
		return errors.New("apply fails")
	case "reboot":
		if at := slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, "PACE_REBOOT=") }); at >= 0 {
			return os.WriteFile(strings.TrimPrefix(env[at], "PACE_REBOOT="), nil, 0o600)
		}
	case "reload-web", "reload-db":
		return h.reload(word)
	}
	return nil
}

// process75 is the exit status with which ready says "not now".
type process75 struct{}

func (process75) Error() string { return "not now" }
func (process75) ExitCode() int { return 75 }

func (h *history) isReverting() bool {
	status, _ := h.Status(h.t.Context())
	return status.Phase == executor.Reverting
}

func (h *history) beginEpisodes() {
	for path, entry := range h.trying {
		if h.episodes[path] == nil {
			h.episodes[path] = &episode{original: h.seen[path], since: time.Now()}
		}
		h.episodes[path].command = entry.then
	}
}

func (h *history) reload(command string) error {
	h.note("  %s runs; it fails: %v", command, command == h.broken)
	h.commands = append(h.commands, command)
	for path, e := range h.episodes {
		_, isListed := h.trying[path]
		isItsCommand := e.command == command || h.placed[path].then == command
		if isItsCommand && (command != h.broken || !isListed || h.isReverting()) {
			delete(h.unloaded, path)
		}
	}
	if command == h.broken {
		return errors.New("the service refuses its files")
	}
	return nil
}

// attempt runs one attempt to its end, through any crashes, and checks the result.
func (h *history) attempt(r *release) {
	h.trying = h.render(r)
	h.broken = h.pick("", "", "", "", "reload-web")
	h.blocker = "alice is logged in" // So each reboot is deferred.
	h.notNow = false
	h.note("attempt: %+v, install %q, apply %s, repair %v", r.entries, r.install, r.apply, h.request.Repair)
	before := maps.Clone(h.seen)
	predicted := h.predict(r)

	h.changed, h.commands, h.crashIn = map[string]bool{}, nil, 0
	crashes := 0
	if h.oneIn(2) {
		h.crashIn = 1 + h.random.IntN(30)
	}
	h.request.AttemptID = strconv.FormatInt(h.nextSerial(), 10)
	ctx, cancel := context.WithCancel(h.t.Context())
	h.crash = cancel
	check(h.t, h.start(r.file))
	status, err := h.Finish(ctx, online, func(executor.Status) {})
	for ; err != nil; crashes++ {
		synctest.Wait()
		h.boots += h.random.IntN(2)
		h.notNow = h.oneIn(3) // Another push may then follow the half of this one.
		h.crashIn = 0
		if crashes == 0 && h.oneIn(3) {
			h.crashIn = 1 + h.random.IntN(15)
		}
		ctx, cancel = context.WithCancel(h.t.Context())
		h.crash = cancel
		h.reboot()
		status, err = h.Finish(ctx, online, func(executor.Status) {})
	}
	cancel()
	h.crashIn = 0
	h.look()
	h.note("  %s: %s; %s", status.Phase, status.Error, status.RevertError)

	if status.Phase == executor.Deferred && !status.Interrupted && h.oneIn(2) {
		h.note("  alice reboots")
		h.boots++
		h.reboot()
		status, err = h.Finish(h.t.Context(), online, func(executor.Status) {})
		check(h.t, err)
	}

	h.checkNothingIsLost()
	onlyRebooted := status.Attempt == h.lastAttempt // It has continued a deferred attempt, which had placed its files.
	h.lastAttempt = status.Attempt
	switch {
	case status.Phase == executor.Applied && onlyRebooted: // An edit since then is drift.
		h.succeed(r)
		h.checkDrift()
	case status.Phase == executor.Applied:
		h.checkTarget(before)
		if predicted != nil && r.install == "" && crashes == 0 {
			h.checkPrediction(predicted)
		}
		h.succeed(r)
	case status.Phase == executor.Failed && !status.Repair && status.RevertError == "":
		h.checkRevert()
		h.intact = h.good != nil
	default:
		h.intact = false
		for _, e := range h.episodes {
			e.unsure = true
		}
	}
}

// predict asks what "pacectl diff" would show.
func (h *history) predict(r *release) *executor.Diff {
	if !h.oneIn(2) {
		return nil
	}
	file := bytes.NewReader(r.file)
	header, err := signed.ReadHeader(file)
	check(h.t, err)
	h.archive, _ = io.ReadAll(file)

	command := h.command("diff")
	command.Diff = true
	command.Folder = &signed.Folder{SHA256: header.SHA256, Size: header.Size}
	order := h.order(command)
	order.LabelChanges, order.Secrets = h.request.LabelChanges, h.request.Secrets
	before := maps.Clone(h.seen)
	output := h.obeys(order, birch, executor.CommandSucceeded).Output
	h.look()
	h.expect(maps.Equal(before, h.seen), "diff has changed a file")
	h.expect(!bytes.Contains(output, []byte("password-")), "diff shows a secret: %s", output)

	var diff executor.Diff
	check(h.t, json.Unmarshal(output, &diff))
	return &diff
}

func (h *history) checkPrediction(diff *executor.Diff) {
	predicted := map[string]bool{}
	for _, change := range diff.Changes {
		changesOnlyAccess := strings.Contains(strings.Join(change.Notes, " "), "mode ")
		if change.Action != ledger.Leave && (h.changed[change.Path] || !changesOnlyAccess) {
			predicted[change.Path] = true
		}
	}
	h.expect(maps.Equal(predicted, h.changed), "diff has predicted %v, but %v changed", predicted, h.changed)
	h.expect(slices.Equal(diff.Commands, h.commands), "diff has predicted %q, but %q ran", diff.Commands, h.commands)
}

func (h *history) checkNothingIsLost() {
	for content := range h.work {
		copies, _ := filepath.Glob(fmt.Sprintf("%s/saved/%.8x*", h.home.Dir, sha256.Sum256([]byte(content))))
		isThere := slices.Contains(slices.Collect(maps.Values(h.seen)), content)
		h.expect(isThere || len(copies) > 0, "%q is lost", content)
	}
}

// checkTarget checks the machine after a success. before has the files from before the attempt.
func (h *history) checkTarget(before map[string]string) {
	for _, path := range listedPaths {
		content, e := h.seen[path], h.episodes[path]
		old, wasListed := h.placed[path]
		entry, isListed := h.trying[path]
		wasEdited := strings.HasPrefix(before[path], "foreign-")

		switch {
		case isListed:
			h.expect(content == entry.text, "%s is not placed", path)
			h.expect(entry.mode == "" || h.modeOf(path) == 0o640, "%s has the mode %o", path, h.modeOf(path))
			h.expect(entry.kind != "secret" || h.modeOf(path)&0o137 == 0, "%s shows its secret", path)
			h.expect(entry.then == "" || !h.changed[path] || !h.unloaded[path], "%s was not reloaded", path)
			continue
		case e == nil:
			h.expect(!h.changed[path], "%s was never listed", path)
		case wasListed && old.keep:
			h.expect(!h.changed[path], "%s has keep", path)
		case wasListed && h.intact && wasEdited && old.kind != "secret":
			h.expect(content == before[path], "%s was edited, and must stay", path)
		case e.unsure:
			h.expect(!strings.Contains(content, "password-") || strings.Contains(e.original, "password-"),
				"%s still has a secret", path)
		case e.original == nothing:
			h.expect(content == nothing, "%s was added, and must go", path)
		case strings.Contains(e.original, "password-"): // It was kept, and may come back or go.
		case time.Since(e.since) <= ledger.OriginalLifetime:
			h.expect(content == e.original, "%s must have its original %q", path, e.original)
		case old.kind == "secret":
			h.expect(content == nothing, "%s has a secret, and must go", path)
		default:
			h.expect(content == old.text, "%s has a very old original, and must stay", path)
		}
		if e != nil && !e.unsure {
			h.expect(e.command == "" || !h.changed[path] || !h.unloaded[path], "%s has gone without its command", path)
		}
	}
	h.checkTidy()
}

func (h *history) succeed(r *release) {
	maps.DeleteFunc(h.episodes, func(path string, _ *episode) bool { _, is := h.trying[path]; return !is })
	h.good, h.placed, h.intact = r, h.trying, true
	h.modes = map[string]fs.FileMode{}
	for path := range h.placed {
		h.modes[path] = h.modeOf(path)
	}
}

// checkRevert checks the machine after a revert that has not failed.
func (h *history) checkRevert() {
	for path, e := range h.episodes {
		entry, isListed := h.placed[path]
		mode, knowsMode := h.modes[path]
		wasInstalledAgain := h.good != nil && h.good.install == path && strings.HasPrefix(h.seen[path], "foreign-")

		switch {
		case wasInstalledAgain: // by the previous before-files
		case isListed:
			h.expect(h.seen[path] == entry.text, "%s is not as it was rendered: %q", path, entry.text)
			h.expect(!knowsMode || h.modeOf(path) == mode, "%s has the mode %o, want %o", path, h.modeOf(path), mode)
		case !e.unsure:
			h.expect(h.seen[path] == e.original, "%s must be %q again", path, e.original)
		default:
			isBad := h.seen[path] != nothing && h.ours[h.seen[path]] && h.seen[path] != e.original
			h.expect(!isBad, "%s was not taken back", path)
		}

		hasCommand := entry.then != "" || e.command != ""
		h.expect(!hasCommand || e.unsure || !h.changed[path] || !h.unloaded[path], "%s was not reloaded", path)
		e.command = entry.then
		if !isListed {
			delete(h.episodes, path)
		}
	}
	h.checkTidy()
}

// checkTidy looks for temporary files, and for empty folders that pace-node has made.
func (h *history) checkTidy() {
	check(h.t, filepath.WalkDir(h.root, func(path string, entry fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, h.root)
		if children, _ := os.ReadDir(path); entry.IsDir() {
			h.expect(len(children) > 0 || name == "/etc", "the folder %s is empty", name)
		} else {
			h.expect(slices.Contains(listedPaths, name), "%s is left over", name)
		}
		return err
	}))
}
