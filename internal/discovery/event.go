package discovery

import (
	"cmp"
	"net/netip"
	"strings"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// An Exchange holds one node's state in discovery. It collects events in x.out, which its caller then gets.

// EventKind is the type of an Event.
type EventKind uint8

// Kinds of event. Those from EventUnknownKey on are warnings, and each warning is reported at most once a minute.
const (
	EventForeignProven   EventKind = iota // a machine of another fleet proved its summary
	EventPeerProven                       // a member proved its summary
	EventBeaconHeard                      // a beacon has arrived; it is unverified, so only From is set
	EventChallengeSent                    // this node challenges the beacon from From
	EventProofSent                        // this node answers the challenge from From
	EventUnknownKey                       // a proof names this fleet, but its key is not that member's
	EventRevokedKey                       // a proof names this fleet, but its key is revoked
	EventForged                           // a proof has an invalid signature
	EventSummaryWithheld                  // this node's summary is invalid or too long, so it sends no beacons
	EventSelfCloned                       // another machine has this node's key
	EventPeerCloned                       // two machines have one member's key
	EventRateLimited                      // a datagram was dropped or delayed
	eventKinds                            // how many there are
)

func (k EventKind) String() string {
	return [eventKinds]string{
		EventForeignProven:   "foreign-proven",
		EventPeerProven:      "peer-proven",
		EventBeaconHeard:     "beacon-heard",
		EventChallengeSent:   "challenge-sent",
		EventProofSent:       "proof-sent",
		EventUnknownKey:      "unknown-key",
		EventRevokedKey:      "revoked-key",
		EventForged:          "forged",
		EventSummaryWithheld: "summary-withheld",
		EventSelfCloned:      "self-cloned",
		EventPeerCloned:      "peer-cloned",
		EventRateLimited:     "rate-limited",
	}[k]
}

// Event is something to act on or to log. Escape its text, which comes from another machine.
type Event struct {
	Kind   EventKind
	From   netip.AddrPort
	Reason string // an explanation for EventSummaryWithheld and EventUnknownKey
	Count  uint64 // how many occurrences were merged into this event

	// These are set only after a valid signature.
	Summary wire.Summary
	ID      string
	Key     identity.PublicKey
	AddFlag string // for EventUnknownKey: the flag that adds the machine, if it is safe to paste
}

// warningPause is the least time between two warnings of one kind.
const warningPause = time.Minute

// warning merges the events of one kind, so that a flood causes no work for the caller.
type warning struct {
	latest     Event // its Count is the number of events that are not reported yet
	quietUntil time.Time
}

// report passes an event to the caller at once, without a rate limit.
func (x *Exchange) report(kind EventKind, e Event) {
	e.Kind = kind
	x.out.Events = append(x.out.Events, e)
}

// warn reports a warning, or holds it back for a later flush.
// If several warnings of one kind are held back, only the latest keeps its details. The others only add to Count.
func (x *Exchange) warn(e Event) {
	w := &x.warnings[e.Kind]
	e.Count = w.latest.Count + 1
	w.latest = e
	x.flush(w)
}

// flush reports the merged events, unless their kind was reported within the last minute.
func (x *Exchange) flush(w *warning) {
	if w.latest.Count > 0 && !x.now.Before(w.quietUntil) {
		x.out.Events = append(x.out.Events, w.latest)
		*w = warning{quietUntil: x.now.Add(warningPause)}
	}
}

// warnAboutKey reports a machine that claims to be in this fleet but is no member.
// verdict is the result of looking up the machine's id and key in the list of members.
func (x *Exchange) warnAboutKey(event Event, verdict RosterVerdict) {
	if verdict == RosterRevoked {
		x.counts[CountRefusedRevokedKey]++
		event.Kind = EventRevokedKey
	} else {
		x.counts[CountRefusedUnknownKey]++
		event.Kind = EventUnknownKey
		event.AddFlag = addFlag(&event)
		event.Reason = "anybody can claim this; approve it only if sudo pacectl key on your own machine shows this key"
	}
	if verdict == RosterOtherKey {
		event.Reason = "a member has this id with another key"
	}
	x.warn(event)
}

// addFlag returns the pace-node flag with which an administrator can add the sender to the fleet. It returns "" if the
// sender's id is not the one that belongs to its key, or if a shell could misread the flag.
func addFlag(event *Event) string {
	const (
		defaultRaftPort = ":6680"
		shellSafe       = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:[]"
	)

	hostAndPort := cmp.Or(event.Summary.OwnEndpoint, event.From.String())
	host := hostAndPort[:max(0, strings.LastIndexByte(hostAndPort, ':'))]
	endpoint := cmp.Or(event.Summary.RaftEndpoint, host+defaultRaftPort)
	hasUnsafeCharacter := strings.Trim(endpoint, shellSafe) != "" // Trim leaves nothing only if all are safe.
	if event.ID != event.Key.MachineID() || hasUnsafeCharacter {
		return ""
	}
	return "--cluster-admit=" + event.ID + "=" + endpoint + "@" + event.Key.String()
}
