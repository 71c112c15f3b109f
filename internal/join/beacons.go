package join

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"runtime"
	"syscall"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/identity"
	"pace-node/internal/join/discovery"
	"pace-node/internal/join/formation"
	"pace-node/internal/limit"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// maxListed is how many member ids fit in a beacon.
const maxListed = 10

func (f *Finder) receive(d transport.Received) {
	f.mu.Lock()
	defer f.mu.Unlock()
	socket := discovery.SocketListener
	if d.Answering {
		socket = discovery.SocketAnswering
	}
	f.sync()
	f.deliver(f.exchange.Handle(time.Now(), socket, d.From, d.Local, d.Bytes))
}

// deliver carries out what discovery has decided.
func (f *Finder) deliver(out discovery.Output) {
	if out.Beacon != nil {
		f.sendBeacon(out.Beacon)
	}
	for _, d := range out.Send {
		if err := f.port.Send(d.To, d.Local, d.Bytes); err != nil {
			f.exchange.SendFailed(d.Bytes)
			f.m.Limited.Warn("send", "Cannot send a discovery packet. Retrying at the next beacon",
				"to", d.To.String(), "error", err.Error())
		}
	}
	for _, e := range out.Events {
		f.discovered(e)
	}
}

func (f *Finder) sendBeacon(beacon []byte) {
	board, failed := f.m.Board, f.port.Beacon(beacon)
	if len(failed) >= f.usedInterfaces() {
		f.exchange.SendFailed(beacon)
	}
	if len(failed) == 0 {
		board.Clear("beacons-failing")
		return
	}
	err := failed[0].Err
	detail := fmt.Sprintf("Discovery cannot send on %s: %v", failed[0].Interface, rootCause(err))
	switch {
	case runtime.GOOS == "linux" && errors.Is(err, syscall.EPERM):
		detail += fmt.Sprintf(". Allow outgoing UDP port %d in the firewall", failed[0].To.Port())
		board.RaiseWith("beacons-failing", detail, "sudo nft list ruleset")
	case runtime.GOOS == "darwin" && errors.Is(err, syscall.EHOSTUNREACH):
		detail += ". Only the service works without the Local Network permission"
		board.RaiseWith("beacons-failing", detail, "sudo pace-node --install-service")
	default:
		board.Raise("beacons-failing", detail)
	}
}

// discovered acts on a discovery event. Discovery limits their rate, and passes on only claims that were signed.
func (f *Finder) discovered(e discovery.Event) {
	p, log := f.m.Now(), f.m.Log
	switch e.Kind {
	case discovery.EventForeignProven:
		other := formation.FleetOf(&e.Summary, e.Key, formation.OriginBeacon, e.From)
		other.Evidence = p.SplitEvidence(other.Speaker, e.Key)
		f.step(formation.Event{Kind: formation.EvProven, Fleet: other})
	case discovery.EventPeerProven:
		if e.Summary.Leader.ID == e.ID && e.ID != p.Leader.ID {
			f.m.NoteRival(membership.Rival{Key: e.Key, Endpoint: e.Summary.OwnEndpoint})
		}
	case discovery.EventUnknownKey:
		if e.Summary.RaftEndpoint != "" {
			f.m.NoteRival(membership.Rival{Key: e.Key, Endpoint: e.Summary.OwnEndpoint})
		}
		f.tasks.Go(func() { f.logUnknownKey(e) })
	case discovery.EventRevokedKey:
		log.Warn("Ignoring a removed machine with a revoked key. It needs a new identity to join again",
			"id", api.Word(e.ID), "from", e.From.String(), "key", e.Key.String(), "count", e.Count)
	case discovery.EventSelfCloned, discovery.EventPeerCloned:
		f.m.Board.RaiseBriefly("identity-cloned",
			"Two machines use the key of "+p.NameOf(e.ID)+": one is at "+e.From.Addr().String())
	case discovery.EventSummaryWithheld:
		log.Warn("Cannot announce this machine. Other machines will not discover it", "reason", e.Reason)
	default:
		log.Info("Ignoring discovery packets", "what", e.Kind.String(), "from", e.From.String(), "count", e.Count)
	}
}

// logUnknownKey waits first, except on the leader. A new member's beacon can arrive before its approval does.
func (f *Finder) logUnknownKey(e discovery.Event) {
	const replicationTime = 3 * time.Second
	if !f.m.Now().Leads() && !limit.Sleep(f.ctx, replicationTime) || f.m.View().IsMember(e.ID, e.Key) {
		return
	}
	log := f.m.Log.With("id", api.Word(e.ID), "from", e.From.String(), "key", e.Key.String(), "count", e.Count)
	if e.Reason != "" {
		log = log.With("caution", e.Reason)
	}
	if e.AddFlag != "" {
		log = log.With("to-admit", "pace-node "+e.AddFlag)
	}
	log.Warn("Ignoring a machine that claims to be in this fleet with an unknown key")
}

// advertise updates the summary in this machine's beacons. A pending machine points at the fleet that it has asked.
func (f *Finder) advertise(p *membership.Place) {
	s := wire.Summary{
		FleetID: p.FleetID, State: p.State(), Created: p.Created, Node: p.NodeID, OwnEndpoint: p.Endpoints.Fleet,
		Members: listedMembers(p), Total: uint64(max(p.Fleet.Len(), 1)),
	}
	if p.Mode != formation.Learner {
		s.RaftEndpoint = p.Endpoints.Raft
	}
	var retained []string
	if f.m.Pin != nil {
		retained = append(retained, f.m.Pin.FleetID)
	}
	if t := p.Target; t != nil && s.State == wire.StatePending {
		s.Pointer = wire.Leader{ID: t.LeaderID, Endpoint: t.Endpoint, Key: cmp.Or(t.Keys...), HasKey: len(t.Keys) > 0}
		retained = append(retained, t.FleetID)
	} else if l := p.Leader; l.ID != "" {
		s.Leader = wire.Leader{ID: l.ID, Endpoint: l.Endpoint, Key: l.Key, HasKey: !l.Key.IsZero()}
	}
	if !reflect.DeepEqual(s, f.summary) {
		f.summary = s
		f.exchange.SetSelf(time.Now(), s)
		f.exchange.SetRetained(retained)
	}
}

// listedMembers returns the ids for a summary, voters first.
func listedMembers(p *membership.Place) (ids []string) {
	if p.Fleet.Len() == 0 {
		return []string{p.NodeID}
	}
	for _, voter := range p.Fleet.Voters() {
		ids = append(ids, voter.ID)
	}
	for member := range p.Fleet.Members() {
		if len(ids) >= maxListed {
			return ids[:maxListed]
		}
		if member.Role != fleet.RoleVoter {
			ids = append(ids, member.ID)
		}
	}
	return ids
}

// SignedSummary answers a machine that uses this one as a seed, or that asks it to vouch for its fleet.
func (f *Finder) SignedSummary(nonce [32]byte) (wire.FleetSummaryAnswer, error) {
	answer := wire.FleetSummaryAnswer{Key: f.m.Key.Public()}
	var vouches bool
	f.update(func() {
		// Both come from one place. Otherwise a machine that is moving could vouch for the wrong fleet.
		answer.Summary = f.summary
		vouches = f.synced.Chosen && f.summary.State == wire.StateEstablished
	})

	raw, ok := wire.FitSummary(&answer.Summary)
	if !ok {
		return answer, api.Refuse("this machine's address is too long to announce", "Use a shorter --advertise.")
	}

	answer.Raw = raw
	answer.Signature = f.m.Key.Sign(wire.FleetSummaryMessage(nonce, raw, answer.Key))
	if vouches {
		answer.Vouch = new([64]byte(f.m.Key.Sign(wire.VouchMessage(nonce, raw, answer.Key))))
	}
	return answer, nil
}

// checkMember tells discovery what the fleet knows of an id and a key.
func (f *Finder) checkMember(id string, key identity.PublicKey) discovery.RosterVerdict {
	p := f.m.Now()
	if _, revoked := p.Fleet.Revoked(key); revoked {
		return discovery.RosterRevoked
	}
	switch member, ok := p.Replica.Member(id); {
	case !ok:
		return discovery.RosterUnknown
	case member.Key != key:
		return discovery.RosterOtherKey
	}
	return discovery.RosterMember
}

// Lookup implements membership.Finder.
func (f *Finder) Lookup(id string) (proven wire.Endpoints, source netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	proven.Fleet, proven.Raft, source = f.exchange.Lookup(time.Now(), id)
	return proven, source
}
