package rollout

import (
	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
)

// lastLines holds what a machine's failed scripts printed last. A line may contain a secret, so it stays out of the
// replicated errors, which every member may read. A new leader gets the lines again with its first probe.
type lastLines struct {
	attempt   string // the attempt that failure belongs to
	failure   string
	unhealthy string
}

// note takes the lines from a machine's answer. An answer without a failure erases nothing, because it may be late.
func (l *lastLines) note(news api.Progress) {
	if news.State.Failed() {
		l.attempt = news.Attempt
		l.failure = executor.CleanLastLine(news.ErrorLine)
	}
	if news.Unhealthy != "" {
		l.unhealthy = executor.CleanLastLine(news.UnhealthyLine)
	}
}

// explaining returns the line that belongs to m's current state, or "".
func (l *lastLines) explaining(v *fleet.View, m *fleet.Member) string {
	switch deployment := &m.Deployment; {
	case deployment.State.Failed() && l.attempt == attemptID(v, deployment.Attempt):
		return l.failure
	case deployment.Unhealthy != "" && !deployment.State.Failed() && !deployment.State.Open():
		return l.unhealthy
	}
	return ""
}

// LastLines returns the last line of each failed or unhealthy machine's script, by id. Only the leader has them.
// Only administrators may read them.
func (s *Service) LastLines() map[string]string {
	lines := map[string]string{}
	l := s.leader.Load()
	if l == nil {
		return lines
	}

	v := s.node.View()
	l.mu.Lock()
	defer l.mu.Unlock()
	for m := range v.Members() {
		if c := l.contacts[m.ID]; c != nil {
			if line := c.lines.explaining(v, &m); line != "" {
				lines[m.ID] = line
			}
		}
	}
	return lines
}
