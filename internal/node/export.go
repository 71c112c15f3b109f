package node

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
)

// API returns the handler of this node's requests.
func (n *Node) API() api.Backend { return n }

// Metrics returns this node's metrics.
func (n *Node) Metrics() *api.Metrics { return n.metrics }

// Health returns this node's health checks.
func (n *Node) Health() *api.Board { return n.board }

// Leads reports whether this node is the leader of its fleet.
func (n *Node) Leads() bool { return n.isLeader() }

// Propose commits a command. It fails unless this node is the leader.
func (n *Node) Propose(ctx context.Context, c fleet.Command) (fleet.Result, error) {
	return n.propose(ctx, c)
}
