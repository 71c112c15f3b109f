package membership

import (
	"context"
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/formation"
)

// ReachesFleetPort reports whether a member accepts a new connection, whatever sessions are open.
func (m *Manager) ReachesFleetPort(ctx context.Context, id string) bool {
	member, known := m.View().Member(id)
	return known && slices.ContainsFunc(m.EndpointsOf(member), func(endpoint string) bool {
		ctx, cancel := context.WithTimeout(ctx, formation.DialTimeout)
		defer cancel()
		return m.Hub.TryConnect(ctx, endpoint, member.Key) == nil
	})
}

// ReachesRaftPort reports whether another voter accepts a new connection from this voter's consensus layer.
func (m *Manager) ReachesRaftPort(ctx context.Context, id string) bool {
	status := m.Now()
	port := status.Replica.port.Load()
	if self, _ := status.Self(); port == nil || self.Role != fleet.RoleVoter {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	conn, err := port.layer.Dial(ctx, id)
	if err == nil {
		conn.Close()
	}
	return err == nil
}
