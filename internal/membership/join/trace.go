package join

import (
	"context"
	"log/slog"
	"net/netip"

	"pace-node/internal/discovery"
	"pace-node/internal/formation"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
)

// tracedAddresses is how many addresses get a line of their own, for each step and minute. The rest share one line.
const tracedAddresses = 8

// trace logs the steps of discovery at level debug, to show why two machines do not meet.
// Until a sender's signature is verified, a line has only its address, and nothing that it claims.
type trace struct {
	logger *slog.Logger
	steps  map[string]*limit.Log // by message, so that a flood of beacons cannot hide the other steps
}

func newTrace(logger *slog.Logger) *trace {
	return &trace{logger: logger, steps: map[string]*limit.Log{}}
}

func (t *trace) beaconSent() { t.log("sent a beacon", netip.AddrPort{}) }

func (t *trace) event(event discovery.Event) {
	if !t.logger.Enabled(context.Background(), slog.LevelDebug) {
		return // Each datagram of a flood gets here, so format nothing.
	}

	peer := event.From
	switch event.Kind {
	case discovery.EventBeaconHeard:
		t.log("heard a beacon", peer, "from", peer.String())
	case discovery.EventChallengeSent:
		t.log("sent a challenge", peer, "to", peer.String())
	case discovery.EventProofSent:
		t.log("answered a challenge", peer, "from", peer.String())
	case discovery.EventForeignProven, discovery.EventPeerProven:
		t.log("verified a proof", peer, "from", peer.String()) // Only a warning names a key, once a minute.
	}
}

// decisionTexts says "may ask", because formation chooses among all fleets later, and skips one that has rejected it.
var decisionTexts = map[formation.Decision]string{
	formation.Stay:            "this machine does not yield",
	formation.Yield:           "this machine yields to an established fleet, and may ask to join it",
	formation.TieBreakYield:   "this machine yields to an older or preferred fleet, and may ask to join it",
	formation.FollowAsked:     "this machine looks for the fleet that the sender has asked to join",
	formation.ForeignFleet:    "neither fleet yields, because both are established",
	formation.PinnedElsewhere: "this machine does not yield, because its pin or invite does not name the sender",
}

func (t *trace) decision(action formation.Action) {
	other := action.Fleet
	t.log(decisionTexts[action.Decision], other.From,
		"from", other.From.String(), "fleet", display.Word(other.FleetID), "state", other.State.String())
}

// log writes one step, at most once a minute for the address of peer. message must be a constant.
func (t *trace) log(message string, peer netip.AddrPort, args ...any) {
	if t.steps[message] == nil {
		t.steps[message] = limit.NewLogWithKeys(t.logger, tracedAddresses)
	}
	t.steps[message].At(slog.LevelDebug, peer.Addr().String(), "Discovery: "+message, args...)
}
