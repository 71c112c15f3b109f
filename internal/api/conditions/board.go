package conditions

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"pace-node/internal/api"
)

// logInterval limits how often the log reports that one condition was raised, changed or cleared.
const logInterval = time.Minute

// Board holds the current result of every health check (Condition). It is safe for concurrent use.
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
	logged         map[string]time.Time // by event
	unlogged       int                  // how often it was raised or cleared since the last log line
	expiry         *time.Timer          // of RaiseBriefly
	delayed        bool                 // logLater has started a timer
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
	b.RaiseOn(condition, detail, condition.RunOn, api.Command(condition.Remedy, args...))
}

// RaiseWith is Raise with another remedy, which must be safe to paste.
func (b *Board) RaiseWith(condition *Condition, detail, remedy string) {
	b.RaiseOn(condition, detail, "", remedy)
}

// RaiseOn is RaiseWith for a remedy that must run on another machine. runOn names or describes that machine.
func (b *Board) RaiseOn(condition *Condition, detail, runOn, remedy string) {
	b.mu.Lock()
	defer b.mu.Unlock()

	state := b.states[condition]
	if state.raised && state.detail == detail && state.remedy == remedy && state.runOn == runOn {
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
	if c := b.states[condition]; c.expiry == nil {
		c.expiry = time.AfterFunc(lifetime, func() { b.Clear(condition) })
	} else {
		c.expiry.Reset(lifetime)
	}
}

// Clear clears a condition if it is raised.
func (b *Board) Clear(condition *Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := b.states[condition]; c.raised {
		c.raised = false
		c.unlogged++
		b.log(c)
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

// log logs a condition's state, unless the rate limit forbids it.
func (b *Board) log(c *conditionState) {
	event := c.event()
	if wait := logInterval - time.Since(c.logged[event]); wait > 0 {
		b.logLater(c, wait)
		return
	}
	c.logged[event] = time.Now()
	c.logged[eventChanged] = time.Now()

	attrs := []any{"event", event, "id", c.condition.ID, "severity", c.condition.Severity.String()}
	if c.raised {
		attrs = append(attrs, "detail", api.Sentence(c.detail), "remedy", api.OnMachine(c.runOn, c.remedy))
	}
	if c.unlogged > 1 {
		attrs = append(attrs, "count", c.unlogged)
	}

	c.unlogged = 0
	b.logger.Log(context.Background(), c.level(), c.message(), attrs...)
}

func (c *conditionState) event() string {
	switch {
	case !c.raised:
		return eventCleared
	case c.unlogged == 0:
		return eventChanged
	}
	return eventRaised
}

func (c *conditionState) level() slog.Level {
	switch {
	case c.raised && c.condition == EnrollmentRequestsWaiting:
		return slog.LevelInfo
	case c.condition.Severity == Notice:
		return slog.LevelDebug // Advice belongs in pacectl status.
	case c.raised:
		return slog.LevelWarn
	}
	return slog.LevelInfo
}

func (c *conditionState) message() string {
	switch {
	case !c.raised:
		return "Resolved: " + strings.ReplaceAll(c.condition.ID, "-", " ")
	case c.remedy != "":
		return api.Sentence(c.detail) + ". Next step: " + api.OnMachine(c.runOn, c.remedy)
	}
	return api.Sentence(c.detail)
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
		c.delayed = false
		if c.unlogged > 0 {
			b.log(c)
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
			if c := b.states[condition]; c.raised && condition.Severity == severity {
				out = append(out, api.ConditionStatus{ID: condition.ID, Severity: severity.String(), Detail: c.detail,
					Remedy: c.remedy, RunOn: c.runOn, SinceMS: time.Since(c.since).Milliseconds()})
			}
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
