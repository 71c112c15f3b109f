package control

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
	severityCount
)

// String returns the severity's word.
func (s Severity) String() string { return [severityCount]string{"notice", "warning", "alert"}[s] }

// ConditionRow defines one health check.
type ConditionRow struct {
	ID       string
	Severity Severity
	Remedy   string // the usual fix, as a template for Command; empty if there is no usual fix
}

// Conditions lists every condition that a node can raise. docs/conditions.md explains them.
var Conditions = []ConditionRow{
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
	{"own-key-revoked", Alert, "sudo pace-node --reset-identity"},
	{"pin-disagrees", Alert, "pacectl node"},
	{"fleet-unreachable", Alert, "pacectl recover"},
	{"fleet-recovered-elsewhere", Alert, FollowKey},
	{"formation-move-refused", Alert, showDisk},
	{"consensus-leader-silent", Alert, "sudo pacectl doctor"},
	{"consensus-store-unwritable", Alert, showDisk},
	{"single-voter-fleet", Notice, ""},
	{"two-voter-fleet", Warning, ""},
	{"promotion-stalled", Warning, "On {machine}: sudo pacectl doctor"},
	{"clock-skewed", Warning, syncClock},
	{"identity-clash", Alert, "On the copy: sudo pace-node --reset-identity"},
	{"identity-cloned", Alert, "On the copy: sudo pace-node --reset-identity"},
	{"peers-never-authenticated", Warning, "sudo pacectl doctor"},
	{"discovery-no-interface", Warning, "sudo pace-node --install-service --fleet-seed=HOST"},
	{"mixed-node-versions", Notice, "pacectl machines"},
	{"wire-version-seen", Notice, "pace-node --version"},
	{"admin-endpoint-off", Warning, showPort},
	{"provisioning-paused", Warning, setHelper},
	{"provisioning-helper-missing", Warning, setHelper},
	{"provisioning-failing", Warning, "pacectl show {machine}"},
	{"state-dir-lost", Alert, showFolder},
	{"state-dir-nearly-full", Warning, showDisk},
	{"fleet-state-differs", Alert, "pacectl leave"},
	{"fleet-format-newer", Alert, "pacectl machines"},
}

// Templates for Command, as typed on Linux.
const (
	FollowKey  = "pacectl recover --follow={key}"
	PingLarge  = "ping -c 3 -s 1472 {host}"
	setHelper  = "sudo pace-node --install-service --provision-helper=PATH"
	showDisk   = "df -h {folder}"
	showFolder = "ls -ld {folder}"
	showPort   = "sudo ss -ltunp sport = :{port}"
	syncClock  = "sudo timedatectl set-ntp true"
)

// systemCommands translates templates for other systems.
var systemCommands = map[string]map[string]string{
	"darwin": {showPort: "sudo lsof -nP -i :{port}", syncClock: "sudo sntp -sS time.apple.com"},
	"windows": {
		showPort: "netstat -abno", syncClock: "w32tm /resync", PingLarge: "ping -l 1472 {host}",
		showDisk: "dir {folder}", showFolder: "dir {folder}",
	},
}

var commandField = regexp.MustCompile(`\{[a-z]+\}`)

// Command translates a template for this system and fills each {placeholder} with the next argument.
// If the argument is missing or unsafe to paste, the placeholder's name appears in capitals.
func Command(template string, args ...string) string {
	template = cmp.Or(systemCommands[runtime.GOOS][template], template)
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

// conditionRow returns the row of an id.
func conditionRow(id string) (ConditionRow, bool) {
	for _, r := range Conditions {
		if r.ID == id {
			return r, true
		}
	}
	return ConditionRow{}, false
}

// sayEvery is how often one condition is said to be raised, to be cleared, and to
// have another detail. What changes faster, as by a member that says now this and now
// that, is said afterwards, with how often it changed.
const sayEvery = time.Minute

// Board holds the conditions that are raised. It may be used from many
// goroutines.
type Board struct {
	logger *slog.Logger
	mu     sync.Mutex
	raised map[string]*raised
	spoken map[string]*spoken // never more than the table has rows
}

type raised struct {
	row            ConditionRow
	detail, remedy string
	since, said    time.Time
}

// spoken is what the log was told of one condition.
type spoken struct {
	raised, cleared time.Time // last said so
	held            int       // raisings and clearings since that it was not told of
	stood           time.Duration
}

// NewBoard makes an empty board. A nil logger logs nothing.
func NewBoard(logger *slog.Logger) *Board {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Board{logger: logger, raised: map[string]*raised{}, spoken: map[string]*spoken{}}
}

// Raise raises or updates a condition with its usual remedy, filled with args. detail is one plain sentence.
func (b *Board) Raise(id, detail string, args ...string) {
	row, _ := conditionRow(id)
	b.RaiseWith(id, detail, Command(row.Remedy, args...))
}

// RaiseWith is Raise with another remedy, which must be safe to paste. An unknown id only logs an error.
func (b *Board) RaiseWith(id, detail, remedy string) {
	row, ok := conditionRow(id)
	if !ok {
		b.logger.Error("Ignoring the unknown health check "+id+". Please report this bug",
			"event", "condition-unknown", "id", id)
		return
	}
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.raised[id]
	if r == nil {
		b.raised[id] = &raised{row: row, detail: detail, remedy: remedy, since: now, said: now}
		b.changed(now, id)
		return
	}
	if r.detail == detail && r.remedy == remedy {
		return
	}
	r.detail, r.remedy = detail, remedy
	if now.Sub(r.said) >= sayEvery {
		r.said = now
		b.log("condition-changed", r)
	}
}

// Clear takes a condition back; one that is not raised is left alone.
func (b *Board) Clear(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.raised[id]
	if r == nil {
		return
	}
	now := time.Now()
	delete(b.raised, id)
	if s := b.spoken[id]; s != nil {
		s.stood = now.Sub(r.since)
	}
	b.changed(now, id)
}

// Say says what was held back and may be said now. The node calls it every second.
func (b *Board) Say() {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	for id, s := range b.spoken {
		if s.held > 0 {
			b.say(now, id, s)
		}
	}
}

// changed is called when a condition was raised or cleared.
func (b *Board) changed(now time.Time, id string) {
	s := b.spoken[id]
	if s == nil {
		s = &spoken{}
		b.spoken[id] = s
	}
	s.held++
	b.say(now, id, s)
}

// say tells the log how a condition stands, unless it was told so within sayEvery.
func (b *Board) say(now time.Time, id string, s *spoken) {
	r := b.raised[id]
	last := &s.cleared
	if r != nil {
		last = &s.raised
	}
	if !last.IsZero() && now.Sub(*last) < sayEvery {
		return
	}
	var more []any
	if s.held > 1 {
		more = []any{"stands-for", s.held}
	}
	*last, s.held = now, 0
	if r != nil {
		r.said = now
		b.log("condition-raised", r, more...)
		return
	}
	row, _ := conditionRow(id)
	level := slog.LevelInfo
	if row.Severity == Notice {
		level = slog.LevelDebug
	}
	b.logger.Log(context.Background(), level, "Resolved: "+strings.ReplaceAll(id, "-", " "),
		append([]any{"event", "condition-cleared",
			"id", id, "severity", row.Severity.String(), "after", s.stood.Round(time.Second).String()}, more...)...)
}

// Set raises or clears by a flag.
func (b *Board) Set(on bool, id, detail string, args ...string) {
	if on {
		b.Raise(id, detail, args...)
	} else {
		b.Clear(id)
	}
}

func (b *Board) log(event string, r *raised, more ...any) {
	level := slog.LevelWarn
	if r.row.ID == "enrollment-requests-waiting" {
		level = slog.LevelInfo
	} else if r.row.Severity == Notice {
		level = slog.LevelDebug // Advice belongs in pacectl status.
	}
	msg := Sentence(r.detail)
	if r.remedy != "" {
		msg += ". Next step: " + r.remedy
	}
	b.logger.Log(context.Background(), level, msg, append([]any{"event", event, "id", r.row.ID,
		"severity", r.row.Severity.String(), "detail", Sentence(r.detail), "remedy", r.remedy}, more...)...)
}

// List returns what is raised, worst first, then in the table's order.
func (b *Board) List() []ConditionStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]ConditionStatus, 0, len(b.raised))
	for _, severity := range []Severity{Alert, Warning, Notice} {
		for _, row := range Conditions {
			if r := b.raised[row.ID]; r != nil && row.Severity == severity {
				out = append(out, ConditionStatus{ID: row.ID, Severity: severity.String(), Detail: r.detail,
					Remedy: r.remedy, SinceMS: time.Since(r.since).Milliseconds()})
			}
		}
	}
	return out
}

// Raised reports whether a condition is raised.
func (b *Board) Raised(id string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.raised[id] != nil
}
