package membership

// A machine's id is the hash of its key, unless a pool's invite has given it another. Only a machine that is no member
// changes its id. It restarts its node for that, because every component keeps a copy of the id.

import (
	"errors"

	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
)

// TakeOtherID acts on a fleet's refusal of this machine's id, and reports whether the node restarts with another.
//
// A machine that has left its pool needs an approval, and only the hash of its key can get one. If the pool's fleet
// still lists the machine, as after an undone restore, the machine returns to its id there.
// It takes no third id, because a fleet that could choose the id would choose the machine's role.
func (m *Manager) TakeOtherID(fleetID string, err error) bool {
	refusal, ok := errors.AsType[*wire.Error](err)
	if !ok || refusal.Code != wire.CodeOtherID {
		return false
	}

	id := refusal.Text
	record := m.Env.Dir.Record()
	isOwn := id == m.Env.Key.Public().MachineID() || record.Pooled == statedir.PooledID{FleetID: fleetID, NodeID: id}
	if !isOwn || id == m.Env.ID || !record.MayChangeID() {
		return false
	}
	m.Env.RestartAs(id)
	return true
}
