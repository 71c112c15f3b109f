package conditions

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/util/display"
	"pace-node/internal/util/suggest"
)

// logInterval limits how often the log reports that one condition was raised, changed or cleared.
const logInterval = time.Minute

// Board holds the current result of every health check (Condition). A condition is raised while its check fails.
// The Board also logs when a condition is raised, changed or cleared. It is safe for concurrent use.
//
// A remedy is the command that fixes a condition. Administrators paste it into a shell, so any text in it that comes
// from another machine must be safe there. suggest.Command builds such a command.
type Board struct {
	logger *slog.Logger
	mu     sync.Mutex
	states map[*Condition]*conditionState // the map itself never changes
}

type conditionState struct {
	condition      *Condition
	raised         bool
	detail, remedy string
	runOn          string
	since          time.Time
	logged         map[string]time.Time // when each event, such as eventRaised, was last logged
	unlogged       int                  // how often it was raised or cleared since the last log line
	expiry         *time.Timer          // clears a condition that RaiseBriefly has raised
	delayed        bool                 // a timer of logLater is pending, so no second one is needed
}

// NewBoard returns a board with nothing raised. A nil logger logs nothing.
func NewBoard(logger *slog.Logger) *Board {
	b := &Board{logger: cmp.Or(logger, slog.New(slog.DiscardHandler)), states: map[*Condition]*conditionState{}}
	for _, condition := range All {
		b.states[condition] = &conditionState{condition: condition, logged: map[string]time.Time{}}
	}
	return b
}

// Raise raises or updates a condition with its usual remedy, filled with args. detail is one plain sentence.
func (b *Board) Raise(condition *Condition, detail string, args ...string) {
	b.RaiseOn(condition, detail, condition.RunOn, suggest.Command(condition.Remedy, args...))
}

// RaiseWith raises or updates a condition with a remedy for this machine, in place of the usual remedy.
// The remedy must be safe to paste.
func (b *Board) RaiseWith(condition *Condition, detail, remedy string) {
	b.RaiseOn(condition, detail, "", remedy)
}

// RaiseOn raises or updates a condition with a remedy that must be safe to paste.
// runOn names or describes the machine to run the remedy on. It is empty for this machine.
func (b *Board) RaiseOn(condition *Condition, detail, runOn, remedy string) {
	remedy = suggest.Advice(remedy)

	b.mu.Lock()
	defer b.mu.Unlock()

	state := b.states[condition]
	sameTexts := state.detail == detail && state.remedy == remedy && state.runOn == runOn
	if state.raised && sameTexts {
		return
	}

	if !state.raised {
		state.raised = true
		state.since = time.Now()
		state.unlogged++
	}
	state.detail = detail
	state.remedy = remedy
	state.runOn = runOn
	b.log(state)
}

// RaiseBriefly raises a condition whose end cannot be observed. It clears five minutes after the last call.
func (b *Board) RaiseBriefly(condition *Condition, detail string, args ...string) {
	const lifetime = 5 * time.Minute
	b.Raise(condition, detail, args...)

	b.mu.Lock()
	defer b.mu.Unlock()
	if state := b.states[condition]; state.expiry == nil {
		state.expiry = time.AfterFunc(lifetime, func() { b.Clear(condition) })
	} else {
		state.expiry.Reset(lifetime)
	}
}

// Clear clears a condition if it is raised.
func (b *Board) Clear(condition *Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if state := b.states[condition]; state.raised {
		state.raised = false
		state.unlogged++
		b.log(state)
	}
}

// Set raises the condition if on is true, and clears it otherwise.
func (b *Board) Set(on bool, condition *Condition, detail string, args ...string) {
	if on {
		b.Raise(condition, detail, args...)
	} else {
		b.Clear(condition)
	}
}

// The events in the log.
const (
	eventRaised  = "condition-raised"
	eventChanged = "condition-changed"
	eventCleared = "condition-cleared"
)

// log logs a condition's state, unless the rate limit forbids it. The caller holds b.mu.
func (b *Board) log(state *conditionState) {
	event := state.event()
	if wait := logInterval - time.Since(state.logged[event]); wait > 0 {
		b.logLater(state, wait)
		return
	}
	state.logged[event] = time.Now()
	state.logged[eventChanged] = time.Now() // After a line of any kind, a mere change of text waits for logInterval.

	attrs := []any{"event", event, "id", state.condition.ID, "severity", state.condition.Severity.String()}
	if state.raised {
		attrs = append(attrs, "detail", display.Sentence(state.detail), "remedy", state.loggedRemedy())
	}
	if state.unlogged > 1 {
		attrs = append(attrs, "count", state.unlogged)
	}

	state.unlogged = 0
	b.logger.Log(context.Background(), state.level(), state.message(), attrs...)
}

func (state *conditionState) event() string {
	switch {
	case !state.raised:
		return eventCleared
	case state.unlogged == 0: // It has stayed raised since the last log line, so only its texts have changed.
		return eventChanged
	}
	return eventRaised
}

func (state *conditionState) level() slog.Level {
	switch {
	case state.raised && state.condition == EnrollmentRequestsWaiting:
		return slog.LevelInfo // This is a Notice too, but a machine is waiting for an administrator.
	case state.condition.Severity == Notice:
		return slog.LevelDebug // Advice belongs in pacectl status.
	case state.raised:
		return slog.LevelWarn
	}
	return slog.LevelInfo
}

func (state *conditionState) message() string {
	switch {
	case !state.raised:
		return "Resolved: " + strings.ReplaceAll(state.condition.ID, "-", " ")
	case state.remedy != "":
		return display.Sentence(state.detail) + ". Next step: " + state.loggedRemedy()
	}
	return display.Sentence(state.detail)
}

// loggedRemedy returns the remedy for a reader of this machine's log, whose account may need sudo for pacectl.
func (state *conditionState) loggedRemedy() string {
	if state.runOn == "" && strings.HasPrefix(state.remedy, "pacectl ") {
		return suggest.Advice("sudo " + state.remedy)
	}
	return suggest.OnMachine(state.runOn, state.remedy)
}

// logLater logs a condition's state after wait, if the rate limit has kept a raise or a clear out of the log.
// Otherwise the last line about a flapping condition could show the wrong state. The caller holds b.mu.
func (b *Board) logLater(state *conditionState, wait time.Duration) {
	if state.delayed || state.unlogged == 0 {
		return
	}

	state.delayed = true
	time.AfterFunc(wait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		state.delayed = false
		if state.unlogged > 0 {
			b.log(state)
		}
	})
}

// List returns the raised conditions, worst first and then in the order of All.
func (b *Board) List() []api.ConditionStatus {
	b.mu.Lock()
	defer b.mu.Unlock()

	out := []api.ConditionStatus{}
	for _, severity := range []Severity{Alert, Warning, Notice} {
		for _, condition := range All {
			state := b.states[condition]
			if !state.raised || condition.Severity != severity {
				continue
			}
			out = append(out, api.ConditionStatus{
				ID: condition.ID, Severity: severity.String(), Detail: state.detail,
				Remedy: state.remedy, RunOn: state.runOn, SinceMS: time.Since(state.since).Milliseconds(),
			})
		}
	}
	return out
}

// Raised reports whether a condition is raised.
func (b *Board) Raised(condition *Condition) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.states[condition].raised
}
