package api

import (
	"cmp"
	"context"
	"log/slog"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"time"
)

// Severity of a condition.
type Severity uint8

// Severities, mildest first.
const (
	Notice Severity = iota
	Warning
	Alert
)

// String returns the severity's word.
func (s Severity) String() string { return [...]string{"notice", "warning", "alert"}[s] }

// Condition defines one health check.
type Condition struct {
	ID       string
	Severity Severity
	Remedy   string // the usual fix, as a template for Command; empty if there is no usual fix
}

// Conditions lists every condition that a node can raise. docs/conditions.md explains them.
var Conditions = []Condition{
	{"join-failing", Warning, ""},
	{"seed-failing", Warning, ""},
	{"beacons-failing", Warning, "sudo pacectl doctor"},
	{"nobody-heard", Notice, "sudo pacectl doctor"},
	{"catching-up", Notice, ""},
	{"foreign-fleet-visible", Warning, "pacectl node"},
	{"fleet-split-healing", Alert, "pacectl machines"},
	{"enrollment-window-open", Notice, "pacectl approve --all-for=off"},
	{"enrollment-list-full", Warning, "pacectl approve --list"},
	{"enrollment-requests-waiting", Notice, "pacectl approve"},
	{"invite-failed", Warning, "sudo pacectl join NEW-INVITE"},
	{"own-key-revoked", Alert, resetService},
	{"pin-disagrees", Alert, "pacectl node"},
	{"fleet-unreachable", Alert, "pacectl recover"},
	{"fleet-recovered-elsewhere", Alert, FollowKey},
	{"formation-move-refused", Alert, ShowDisk},
	{"consensus-leader-silent", Alert, "sudo pacectl doctor"},
	{"consensus-store-unwritable", Alert, ShowDisk},
	{"single-voter-fleet", Notice, ""},
	{"two-voter-fleet", Warning, ""},
	{"promotion-stalled", Warning, "On {machine}: sudo pacectl doctor"},
	{"clock-skewed", Warning, syncClock},
	{"identity-cloned", Alert, "On the copy: " + resetService},
	{"peers-never-authenticated", Warning, "sudo pacectl doctor"},
	{"discovery-no-interface", Warning, "sudo pace-node --install-service --fleet-seed=HOST"},
	{"mixed-node-versions", Notice, "pacectl machines"},
	{"admin-endpoint-off", Warning, showPort},
	{"rollout-stopped", Warning, "pacectl rollout"},
	{"configuration-failing", Warning, "pacectl rollout"},
	{"bundle-store-unwritable", Warning, ""},
	{"provisioning-paused", Warning, setHelper},
	{"provisioning-helper-missing", Warning, setHelper},
	{"provisioning-failing", Warning, "pacectl show {machine}"},
	{"state-dir-lost", Alert, showFolder},
	{"state-dir-nearly-full", Warning, ShowDisk},
	{"fleet-format-newer", Alert, "pacectl machines"},
}

// Templates for Command, as typed on Linux.
const (
	FollowKey  = "pacectl recover --follow={key}"
	PingLarge  = "ping -c 3 -s 1472 {host}"
	setHelper  = "sudo pace-node --install-service --provision-helper=PATH"
	ShowDisk   = "df -h {folder}"
	showFolder = "ls -ld {folder}"
	showPort   = "sudo ss -ltunp sport = :{port}"
	syncClock  = "sudo timedatectl set-ntp true"

	resetService = "sudo systemctl stop pace-node && sudo pace-node --reset-identity && sudo systemctl start pace-node"
)

// systemCommands translates templates for other systems.
var systemCommands = map[string]map[string]string{
	"darwin": {showPort: "sudo lsof -nP -i :{port}", syncClock: "sudo sntp -sS time.apple.com"},
	"windows": {
		showPort: "netstat -abno", syncClock: "w32tm /resync", PingLarge: "ping -l 1472 {host}",
		ShowDisk: "dir {folder}", showFolder: "dir {folder}",
	},
}

var commandField = regexp.MustCompile(`\{[a-z]+\}`)

// Command translates a template for this system and fills each {placeholder} with the next argument.
// If the argument is missing or unsafe to paste, the placeholder's name appears in capitals.
func Command(template string, args ...string) string {
	template = cmp.Or(systemCommands[runtime.GOOS][template], template)
	if runtime.GOOS != "linux" { // The reset itself says how to stop the node there.
		template = strings.Replace(template, resetService, "sudo pace-node --reset-identity", 1)
	}
	if runtime.GOOS == "windows" {
		template = strings.TrimPrefix(template, "sudo ")
	}
	return commandField.ReplaceAllStringFunc(template, func(name string) (arg string) {
		if len(args) > 0 {
			arg, args = args[0], args[1:]
		}
		switch {
		case Pasteable(arg), name == "{key}" && Pasteable(strings.TrimLeft(arg, "-")):
			return arg
		case name == "{folder}" && Pasteable(strings.NewReplacer(" ", "", `\`, "").Replace(arg)):
			return `"` + arg + `"`
		}
		return strings.ToUpper(strings.Trim(name, "{}"))
	})
}

// logInterval limits how often the log reports that one condition was raised, changed or cleared.
const logInterval = time.Minute

// Board holds the state of all conditions. It is safe for concurrent use.
type Board struct {
	logger *slog.Logger
	mu     sync.Mutex
	states map[string]*conditionState // by id; the map itself never changes
}

type conditionState struct {
	row            Condition
	raised         bool
	detail, remedy string
	since          time.Time
	logged         map[string]time.Time // by event
	unlogged       int                  // how often it was raised or cleared since the last log line
	expiry         *time.Timer          // of RaiseBriefly
	delayed        bool                 // logLater has started a timer
}

// NewBoard returns a board with nothing raised. A nil logger logs nothing.
func NewBoard(logger *slog.Logger) *Board {
	b := &Board{logger: cmp.Or(logger, slog.New(slog.DiscardHandler)), states: map[string]*conditionState{}}
	for _, row := range Conditions {
		b.states[row.ID] = &conditionState{row: row, logged: map[string]time.Time{}}
	}
	return b
}

// Raise raises or updates a condition with its usual remedy, filled with args. detail is one plain sentence.
func (b *Board) Raise(id, detail string, args ...string) {
	remedy := ""
	if c := b.states[id]; c != nil {
		remedy = Command(c.row.Remedy, args...)
	}
	b.RaiseWith(id, detail, remedy)
}

// RaiseWith is Raise with another remedy, which must be safe to paste. An unknown id only logs an error.
func (b *Board) RaiseWith(id, detail, remedy string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch c := b.states[id]; {
	case c == nil:
		b.logger.Error("Ignoring the unknown health check "+id+". Please report this bug",
			"event", "condition-unknown", "id", id)
	case !c.raised:
		c.raised, c.detail, c.remedy, c.since = true, detail, remedy, time.Now()
		c.unlogged++
		b.log(c)
	case c.detail != detail || c.remedy != remedy:
		c.detail, c.remedy = detail, remedy
		b.log(c)
	}
}

// RaiseBriefly raises a condition whose end cannot be observed. It clears five minutes after the last call.
func (b *Board) RaiseBriefly(id, detail string) {
	const lifetime = 5 * time.Minute
	b.Raise(id, detail)
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := b.states[id]; c.expiry == nil {
		c.expiry = time.AfterFunc(lifetime, func() { b.Clear(id) })
	} else {
		c.expiry.Reset(lifetime)
	}
}

// Clear clears a condition if it is raised.
func (b *Board) Clear(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := b.states[id]; c != nil && c.raised {
		c.raised = false
		c.unlogged++
		b.log(c)
	}
}

// Set raises the condition if on is true, and clears it otherwise.
func (b *Board) Set(on bool, id, detail string, args ...string) {
	if on {
		b.Raise(id, detail, args...)
	} else {
		b.Clear(id)
	}
}

// log logs a condition's state, unless the rate limit forbids it.
func (b *Board) log(c *conditionState) {
	event, level, msg := "condition-raised", slog.LevelWarn, Sentence(c.detail)
	if c.remedy != "" {
		msg += ". Next step: " + c.remedy
	}
	if !c.raised {
		event, level, msg = "condition-cleared", slog.LevelInfo, "Resolved: "+strings.ReplaceAll(c.row.ID, "-", " ")
	} else if c.unlogged == 0 {
		event = "condition-changed"
	}
	if wait := logInterval - time.Since(c.logged[event]); wait > 0 {
		b.logLater(c, wait)
		return
	}
	c.logged[event], c.logged["condition-changed"] = time.Now(), time.Now()
	if c.raised && c.row.ID == "enrollment-requests-waiting" {
		level = slog.LevelInfo
	} else if c.row.Severity == Notice {
		level = slog.LevelDebug // Advice belongs in pacectl status.
	}
	attrs := []any{"event", event, "id", c.row.ID, "severity", c.row.Severity.String()}
	if c.raised {
		attrs = append(attrs, "detail", Sentence(c.detail), "remedy", c.remedy)
	}
	if c.unlogged > 1 {
		attrs = append(attrs, "count", c.unlogged)
	}
	c.unlogged = 0
	b.logger.Log(context.Background(), level, msg, attrs...)
}

// logLater makes sure that the log ends with the true state of a flapping condition.
func (b *Board) logLater(c *conditionState, wait time.Duration) {
	if c.delayed || c.unlogged == 0 {
		return
	}
	c.delayed = true
	time.AfterFunc(wait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if c.delayed = false; c.unlogged > 0 {
			b.log(c)
		}
	})
}

// List returns the raised conditions, worst first and then in the order of Conditions.
func (b *Board) List() []ConditionStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := []ConditionStatus{}
	for _, severity := range []Severity{Alert, Warning, Notice} {
		for _, row := range Conditions {
			if c := b.states[row.ID]; c.raised && row.Severity == severity {
				out = append(out, ConditionStatus{ID: row.ID, Severity: severity.String(), Detail: c.detail,
					Remedy: c.remedy, SinceMS: time.Since(c.since).Milliseconds()})
			}
		}
	}
	return out
}

// Raised reports whether a condition is raised.
func (b *Board) Raised(id string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.states[id] != nil && b.states[id].raised
}
