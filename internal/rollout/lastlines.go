package rollout

import (
	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
)

// lastLines holds what a machine's failed scripts printed last. A line may contain a secret, so it stays in the
// leader's memory. It is never part of the error in the fleet's state, which every member may read.
// A new leader gets the lines again when it first asks the machine for its state.
type lastLines struct {
	attempt   string // the id of the attempt that failure belongs to
	failure   string // the last line of the script that made that attempt fail
	unhealthy string // the last line of the failing check script
}

// note stores the lines from a machine's answer. An answer without a failure erases no line, because an old answer may
// arrive after a newer one. explaining skips the lines that are outdated.
func (l *lastLines) note(news api.Progress) {
	if news.State.Failed() {
		l.attempt = news.AttemptID
		l.failure = executor.CleanLastLine(news.ErrorLine)
	}
	if news.Unhealthy != "" {
		l.unhealthy = executor.CleanLastLine(news.UnhealthyLine)
	}
}

// explaining returns the line that explains why m has failed or is unhealthy now, or "".
// A line from an earlier attempt does not count. Neither does the check script's line while an attempt is running.
func (l *lastLines) explaining(v *fleet.View, m *fleet.Member) string {
	deployment := &m.Deployment
	failed := deployment.State.Failed()
	mayBeRunning := deployment.State.Open()

	switch {
	case failed && l.attempt == attemptID(v, deployment):
		return l.failure
	case deployment.Unhealthy != "" && !failed && !mayBeRunning:
		return l.unhealthy
	}
	return ""
}

// LastLine returns the last line of a failed or unhealthy machine's script, or of the check script that a machine
// waits for. Otherwise it returns "". Only the leader has it.
// The line may contain a secret, so the caller must show it only to administrators.
func (s *Service) LastLine(v *fleet.View, m *fleet.Member) string {
	l := s.leader.Load()
	if l == nil {
		return ""
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.knownLocked(m.ID)
	switch {
	case c == nil:
		return ""
	case c.attempt != nil && m.Deployment.State == fleet.AttemptRunning:
		return c.attempt.checkLine
	}
	return c.lines.explaining(v, m)
}
