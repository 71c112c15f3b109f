package membership

import (
	"errors"
	"fmt"
	"net"

	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/consensus"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/transport"
)

// The consensus port is the TCP port that carries raft between voters. It accepts connections before the Replica, this
// machine's copy of the fleet's state, has finished opening. So the callbacks in this file check r.ready before they
// read the state.

var errStarting = errors.New("the store is still being opened")

// raftPort is the open consensus port, and the raft node behind it.
type raftPort struct {
	layer *transport.RaftLayer
	raft  *consensus.Consensus
}

// openPort starts raft on a listener. The caller sets the fields of cfg that say how this voter starts, such as
// Bootstrap for a new fleet, or Promoting for a learner that becomes a voter. openPort fills in the common fields.
func (r *Replica) openPort(listener net.Listener, cfg consensus.Config) (*consensus.Consensus, error) {
	manager := r.manager
	layer := transport.NewRaftLayer(transport.RaftConfig{
		Key:     manager.Env.Key,
		NodeID:  manager.Env.ID,
		FleetID: r.fleetID,
		Listen:  listener,
		Dialer:  manager.Env.Network.Dial,
		Logger:  manager.Env.Log,
		Guard:   r.authorize, // checks an inbound connection
		Keep:    r.checkKey,  // checks whether an outbound connection may stay open
		Resolve: r.resolve,
		// The layer refuses connections from another epoch.
		Epoch: func() uint64 {
			if !r.ready.Load() {
				return 0 // No connection gets through yet anyway, because authorize and resolve fail.
			}
			return r.Epoch()
		},
		Refused: r.manager.CountRefusal,
	})

	cfg.Dir = manager.Env.path(statedir.ConsensusDir)
	cfg.NodeID = manager.Env.ID
	cfg.FleetID = r.fleetID
	cfg.Layer = layer
	cfg.Logger = manager.Env.Log
	cfg.NoSync = manager.Env.NoSync
	cfg.Failpoint = manager.Env.Failpoint
	cfg.DiskError = manager.Env.DiskError
	cfg.OnApply = manager.markingRows(cfg.OnApply)

	raft, err := consensus.Open(r.ctx, cfg)
	if err != nil {
		layer.Close()
		return nil, err
	}
	r.port.Store(&raftPort{layer: layer, raft: raft})
	return raft, nil
}

func (r *Replica) closePort() {
	port := r.port.Swap(nil)
	if port == nil {
		return
	}
	if err := port.raft.Close(); err != nil {
		r.manager.Env.Log.Error("Cannot close the voter's database. Continuing", "error", err.Error())
	}
}

// RaftAddr returns the address that the consensus port listens on, or "" if it is closed.
func (r *Replica) RaftAddr() string {
	if port := r.port.Load(); port != nil {
		return port.layer.Addr().String()
	}
	return ""
}

// authorize decides whether to serve an incoming raft stream. Raft itself trusts every connection.
// The sender must be a voter in the fleet's state, be on its way to becoming one, or still be in raft's own list of
// servers. The last case is a demoted voter. It may have the longest log, and the other voters may then need it to
// elect a leader.
func (r *Replica) authorize(header wire.RaftStreamHeader, key identity.PublicKey) error {
	if err := r.checkKey(header.Source, key); err != nil {
		return err
	}
	if header.FleetID != r.fleetID {
		return errors.New("the connection is from another fleet")
	}

	sender, _ := r.Member(header.Source)
	if sender.Role == fleet.RoleVoter || sender.Role == fleet.RoleVoterPending {
		return nil
	}
	if port := r.port.Load(); port == nil || port.raft.Configuration()[header.Source] == fleet.RaftAbsent {
		return errors.New("the sender is not a voter")
	}
	return nil
}

// checkKey fails unless the member with this id has this key.
func (r *Replica) checkKey(id string, key identity.PublicKey) error {
	if !r.ready.Load() {
		return errStarting
	}
	if member, ok := r.Member(id); !ok || member.Key != key {
		return errors.New("the key does not belong to that voter")
	}
	return nil
}

// resolve returns where to dial a voter's consensus port, and the key that must answer there.
func (r *Replica) resolve(id string) (endpoints []string, key identity.PublicKey, err error) {
	if !r.ready.Load() {
		return nil, key, errStarting
	}
	voter, ok := r.Member(id)
	if !ok {
		return nil, key, fmt.Errorf("no member has the id %q", id)
	}
	return r.manager.raftEndpointsOf(voter), voter.Key, nil
}

// CountRefusal counts a connection that was refused, on the consensus port or on the fleet port.
// The fleet port is the TCP port for all other requests between nodes.
func (m *Manager) CountRefusal(reason string) {
	m.Env.Metrics.Add(metrics.SessionsRefused.With(reason), 1)
}
