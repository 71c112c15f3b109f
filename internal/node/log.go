package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"pace-node/internal/api"
	"pace-node/internal/formation"
)

// shortID is the start of a fleet's id: enough for a person to tell two fleets apart.
func shortID(id string) string { return api.Word(fmt.Sprintf("%.8s", id)) }

// nameOf is a member's name for a message, or its id if the name is unknown or ambiguous.
func (n *Node) nameOf(id string) string { return api.Word(n.View().NameOf(id)) }

// logMove logs a finished change of mode. fleetID is the fleet that this machine is in now.
func (n *Node) logMove(a formation.Action, fleetID string) {
	tr := a.Transition
	level, msg := slog.LevelInfo, fmt.Sprintf("%s is now a %s of the fleet %s",
		n.currentName(), tr.To, shortID(fleetID))
	switch {
	case tr.To == formation.Pending && a.Target != nil:
		host, _, _ := net.SplitHostPort(a.Target.Endpoint)
		msg = fmt.Sprintf("Found the fleet %s at %s and asked to join", shortID(a.Target.Cluster), api.Word(host))
	case tr.On == formation.Approved:
		msg = "Approved: " + msg
	case tr.On == formation.Rejected:
		level, msg = slog.LevelWarn, "The fleet rejected the join request. This machine keeps looking for a fleet"
	case tr.From == formation.Pending && tr.To == formation.Solitary:
		msg = "Gave up the join request. This machine keeps looking for a fleet"
	case tr.To == formation.Solitary:
		msg = n.currentName() + " is now the only machine in a new fleet"
	}
	n.log.Log(context.Background(), level, msg, "event", "moved", "from", tr.From.String(), "mode", tr.To.String(),
		"because", tr.On.String(), "fleet", fleetID, "target", targetText(a.Target))
}

// logWaiting logs that a leader has listed this machine's join request.
func (n *Node) logWaiting(leader string) {
	if !n.invitee.active() {
		n.log.Info("Waiting for approval. On "+api.Word(leader)+", run: pacectl approve",
			"event", "waiting", "key", n.key.Public().String())
	}
}
