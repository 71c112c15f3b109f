package rollouts

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/node"
	"pace-node/internal/system/process"
	"pace-node/internal/util/async"
	"pace-node/test/sim"
)

const (
	applyTime = 2 * time.Second
	bootTime  = 40 * time.Second
)

// change is what a bundle does to a host.
type change struct {
	name               string
	apply, check, undo script           // each may be nil
	ready              script           // returns a notNow to defer
	boot               script           // fails if the host does not come up
	firewall           func(*host) bool // whether it blocks new connections on a host, in a scenario
	reboots            bool             // apply creates $PACE_REBOOT
	rebootFile         string           // what it writes there
	prints             string           // the output of each script
	facts              func() string    // returns the output of that script
	padding            int              // bytes
	video              string           // the content of a large file; the test fails if apply finds other content

	list       []entry // the files that it places; nil if it has no list
	reload     script  // the command of those files; may be nil
	lacksApply bool    // before-files does the work of apply
}

// A script runs with site.mu held.
type script func(*host) error

var errScript = errors.New("nginx is not running")

// errNoAnswer makes a check run until its timeout.
var errNoAnswer = errors.New("nginx does not answer")

// notNow is the exit status 75, after the script has printed this reason.
type notNow string

func (n notNow) Error() string { return string(n) }
func (notNow) ExitCode() int   { return 75 }

// whenIdle is a ready script that waits for a host's job.
func whenIdle(h *host) error {
	if h.job != "" {
		return notNow(h.job)
	}
	return nil
}

func fails(*host) error { return errScript }

func failsIf(broken func(*host) bool) script {
	return func(h *host) error {
		if broken(h) {
			return errScript
		}
		return nil
	}
}

func failsOn(hosts ...*host) script {
	return failsIf(func(h *host) bool { return slices.Contains(hosts, h) })
}

func (s script) run(h *host) error {
	if s == nil {
		return nil
	}
	return s(h)
}

// host is the operating system below a node: it runs scripts, and implements bundle.Power. site.mu guards it.
type host struct {
	*sim.Machine
	site     *site
	root     string // the folder that stands for "/" in a list of files
	lastRead atomic.Pointer[stateFile]

	has       change // what the last apply installed
	flushed   change // what a power cut would leave of that
	diskError error  // of each flush
	since     time.Time
	applyTime time.Duration
	byHand    bool              // the node is not an installed service
	job       string            // what it is busy with
	asked     int               // how often ready has run
	drifted   bool              // somebody has edited a file, which apply puts back
	commands  []process.Command // that "pacectl run" has started
	env       []string          // of its latest script
	blocker   string            // the work that a reboot would interrupt

	keptAwake int // by so many attempts and runs

	agreedTo []string // the changes whose ready script has passed
	rudeness string   // what it did despite ready or the blocker; only --now and force allow that

	boots      int
	uplinkAt   time.Time // when it has a route to the internet, which the fleet does not need
	shutdownAt time.Time
	bootAt     time.Time
}

// scriptRun is one start of apply.
type scriptRun struct {
	change string
	host   *host
	env    []string
	at     time.Time
}

func (h *host) configure(c *node.Config) {
	c.Bundles.Exec = h.exec
	c.Bundles.Power = h
	c.Bundles.FilesRoot = h.root
	c.Bundles.RunProcess = h.runProcess
}

func (h *host) exec(ctx context.Context, path string, env []string, out io.Writer) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	name := strings.TrimPrefix(string(text), "#!")
	if _, reloaded, isCommand := strings.Cut("\n"+name, "\nreload "); isCommand {
		name = strings.TrimSpace(reloaded)
	}

	h.site.mu.Lock()
	defer h.site.mu.Unlock()
	c := h.site.changes[name]
	h.env = env
	if c.prints != "" {
		_, _ = io.WriteString(out, c.prints)
	}

	script := strings.TrimSuffix(filepath.Base(path), ".ps1")
	if script == "before-files" { // See change.lacksApply.
		script = "apply"
	}
	if h.site.onScript != nil {
		h.site.onScript(h, script, c)
	}

	switch script {
	case "ready":
		h.asked++
		if err = c.ready.run(h); err != nil {
			_, _ = io.WriteString(out, err.Error()+"\n")
		} else {
			h.agreedTo = append(h.agreedTo, c.name)
		}
		return err
	case "check":
		if err = c.check.run(h); errors.Is(err, errNoAnswer) {
			h.site.mu.Unlock()
			<-ctx.Done()
			h.site.mu.Lock()
		}
		return err
	case "then":
		return c.reload.run(h)
	case "facts":
		_, _ = io.WriteString(out, c.facts())
		return nil
	case "undo":
		h.has = change{}
		return c.undo.run(h)
	}

	if video, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "video")); string(video) != c.video {
		h.site.Errorf("%s has started %s with a wrong video", h.Name, c.name)
	}
	h.site.runs = append(h.site.runs, scriptRun{change: c.name, host: h, env: env, at: time.Now()})
	if c.ready != nil && !slices.Contains(h.agreedTo, c.name) {
		h.rudeness = "applied " + c.name + " without a yes from ready"
	}
	if h.keptAwake == 0 {
		h.rudeness = "could have gone to sleep while it applied " + c.name
	}
	h.has = c
	h.drifted = false
	h.since = time.Now()
	takes := cmp.Or(h.applyTime, applyTime)
	h.site.mu.Unlock()
	finished := async.Sleep(ctx, takes)
	if !h.Running() { // A leader's node takes seconds to stop after a power cut. No script may end meanwhile.
		<-ctx.Done()
		finished = false
	}
	h.site.mu.Lock()
	if !finished {
		return ctx.Err()
	}

	for _, variable := range env {
		if file, ok := strings.CutPrefix(variable, "PACE_REBOOT="); ok && c.reboots {
			err = os.WriteFile(file, []byte(c.rebootFile), 0o600)
		}
	}
	return errors.Join(err, c.apply.run(h))
}

// secrets returns the values that the running script can read, by name.
func (h *host) secrets() map[string]string { return readSecrets(h.variables("PACE_")["PROVISIONED"]) }

// readSecrets returns the secrets in a folder such as $PACE_PROVISIONED.
func readSecrets(folder string) map[string]string {
	values := map[string]string{}
	files, _ := filepath.Glob(filepath.Join(folder, "secrets", "*"))
	for _, file := range files {
		if value, err := os.ReadFile(file); err == nil {
			values[filepath.Base(file)] = string(value)
		}
	}
	return values
}

// password returns the secret "password" to a script, or "-" if there is no such file.
func (h *host) password() string { return cmp.Or(h.secrets()["password"], "-") }

// variables returns those of the running script that have a prefix, without it.
func (h *host) variables(prefix string) map[string]string {
	values := map[string]string{}
	for _, variable := range h.env {
		if rest, ok := strings.CutPrefix(variable, prefix); ok {
			name, value, _ := strings.Cut(rest, "=")
			values[name] = value
		}
	}
	return values
}

func (h *host) CanReboot() bool { return !h.byHand }

func (h *host) BootID() (id string) {
	h.site.locked(func() { id = strconv.Itoa(h.boots) })
	return id
}

func (h *host) Shutdown() (id string) {
	h.site.locked(func() {
		if !h.shutdownAt.IsZero() {
			id = h.shutdownAt.String()
		}
	})
	return id
}

func (h *host) Blocker() (blocker string) {
	h.site.locked(func() { blocker = h.blocker })
	return blocker
}

func (h *host) Reboot(context.Context) error {
	if h.byHand {
		return errors.New("not a service")
	}
	h.site.locked(func() {
		h.shutdownAt = time.Now()
		if h.blocker != "" {
			h.rudeness = "rebooted while " + h.blocker
		}
	})
	return nil
}

func (h *host) StayAwake() (release func()) {
	h.site.locked(func() { h.keptAwake++ })
	return func() { h.site.locked(func() { h.keptAwake-- }) }
}

func (h *host) Flush() (err error) {
	h.site.locked(func() {
		if err = h.diskError; err == nil {
			h.flushed = h.has
		}
	})
	return err
}

func (h *host) Network() (parts []string) {
	h.site.locked(func() {
		if !lacksUplink(h) {
			parts = []string{"uplink"}
		}
	})
	return parts
}

func lacksUplink(h *host) bool { return time.Now().Before(h.uplinkAt) }

// cutPower stops the node without a word, and loses what was not flushed.
func (h *host) cutPower() {
	var flushed change
	h.site.locked(func() { flushed = h.flushed })
	h.Crash()
	h.site.locked(func() { h.has = flushed })
}

// advanceReboot stops or starts the node when that is due. Only the test's own goroutine may do that.
func (h *host) advanceReboot() {
	due := func(at time.Time) bool { return !at.IsZero() && !at.After(time.Now()) }
	var down, up bool
	h.site.locked(func() {
		down = due(h.shutdownAt)
		up = due(h.bootAt) && h.has.boot.run(h) == nil
	})

	if down && h.Running() {
		h.Stop()
		h.bootAt = time.Now().Add(bootTime)
	} else if up {
		h.powerOn()
	}
}

func (h *host) powerOn() {
	h.site.locked(func() {
		h.boots++
		h.shutdownAt = time.Time{}
		h.bootAt = time.Time{}
	})
	h.Start()
}

func (h *host) slowDown(d time.Duration) { h.site.locked(func() { h.applyTime = d }) }

func (h *host) installed() (name string) {
	h.site.locked(func() { name = h.has.name })
	return name
}

// onDisk returns the executor's record of the latest attempt.
func (h *host) onDisk() executor.Status { return h.rootState().Status }

type rootState struct {
	Status executor.Status
	Good   struct{ Attempt int64 } // the last one that succeeded
	Trying struct{ Signer string }

	RebootDue bool `json:"reboot_due"`
}

// stateFile is the executor's state as it was last read. A scenario reads it at each tick, and it rarely changes.
type stateFile struct {
	data  []byte
	state rootState
}

func (h *host) rootState() (state rootState) {
	data, err := os.ReadFile(h.Path("bundle/state.json"))
	if err != nil {
		return state
	}
	if last := h.lastRead.Load(); last != nil && bytes.Equal(last.data, data) {
		return last.state
	}

	h.site.Must(json.Unmarshal(data, &state))
	h.lastRead.Store(&stateFile{data, state})
	return state
}

// fillDisk makes every write of a bundle file fail, until free is called.
func (h *host) fillDisk() (free func()) {
	folder := h.Path(statedir.PiecesDir)
	h.site.Must(os.MkdirAll(folder, 0o700))
	h.site.Must(os.Rename(folder, folder+".full"))
	h.site.WriteFile(folder, "")
	return func() {
		h.site.Must(os.Remove(folder))
		h.site.Must(os.Rename(folder+".full", folder))
	}
}

func (h *host) storedBundles() int {
	files, _ := filepath.Glob(filepath.Join(h.Path(statedir.PiecesDir), "bundle-*"))
	return len(files)
}
