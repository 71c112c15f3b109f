package rollout

// A renamed machine is outdated, because its files and scripts see the new name only at its next attempt.
// A rename starts no attempt, because a machine chooses its own name. It could otherwise make itself apply at will.

import (
	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

// appliedName returns the name that m's scripts see, if m has been renamed since its last attempt. Otherwise it is "".
func (s *Service) appliedName(m *fleet.Member) string {
	name := m.Deployment.AppliedName
	if l := s.leader.Load(); l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if c := l.knownLocked(m.ID); c != nil && c.name != "" {
			name = c.name
		}
	}

	if name == m.Name || !ranScripts(m.Deployment.State) {
		return ""
	}
	return api.ClipReason(name) // ClipReason escapes and shortens any text from a machine.
}

// reportRenameLocked keeps fleet.Deployment.AppliedName current, so that the next leader knows it while m is off.
func (l *leader) reportRenameLocked(v *fleet.View, m *fleet.Member, c *contact) {
	name := c.name
	if name == m.Name {
		name = ""
	}
	if name == m.Deployment.AppliedName || c.name == "" || !ranScripts(m.Deployment.State) {
		return
	}

	report := fleet.Report{ID: m.ID, AppliedName: &name}.Shortened()
	if *report.AppliedName != m.Deployment.AppliedName && v.CanStoreAppliedNames() {
		l.reportLocked(report)
	}
}
