package statedir

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/terms"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
)

const (
	// RecordFormat is the format that this version writes, and the newest that it reads.
	// Raise it for a new field only if older versions must not ignore or drop that field.
	RecordFormat = 1

	recordMagic    = "pace-node-record"
	maxRecordBytes = 4 << 20
)

// Record is what a node remembers across restarts, besides its key. A node saves the record before it acts on it.
//
// Mode says how far this machine has come. A solitary machine is a fleet of one. A pending machine has asked to join
// another fleet. A learner or a voter is a member of the fleet.
//
// A fleet is established once somebody has changed it, for example with an approval or a push.
// A merge order tells all members of one fleet to join another fleet.
// A pin names the only fleet that a machine may join, and the keys of that fleet's voters. --fleet-id sets one.
type Record struct {
	Format      int                   `json:"format"`
	NodeID      string                `json:"node_id"`
	PublicKey   string                `json:"public_key"`
	Mode        formation.Mode        `json:"mode"`
	FleetID     string                `json:"cluster"`               // the fleet's id
	Created     uint64                `json:"created"`               // the fleet's creation time, in Unix seconds
	Established bool                  `json:"established"`           // the fleet no longer asks to join others
	Target      *formation.JoinTarget `json:"target,omitempty"`      // set exactly while pending
	Joined      *Joined               `json:"joined,omitempty"`      // nil on the machine that created the fleet
	Rejections  []Rejection           `json:"rejections,omitempty"`  // fleets to avoid for a while
	RevokedIn   []string              `json:"revoked_in,omitempty"`  // fleets that revoked this key
	Remembered  []string              `json:"remembered,omitempty"`  // the voters' endpoints
	Order       []byte                `json:"order,omitempty"`       // the signed merge order that this node obeyed
	OldFleetID  string                `json:"old_cluster,omitempty"` // the fleet that this node left because of Order
	ArchiveAs   string                `json:"archive_as,omitempty"`  // a former fleet's id, until its state is archived
	Recovery    *Recovery             `json:"recovery,omitempty"`    // an unfinished recovery

	// Seeds are the invite's endpoints that have a DNS name. Unlike Remembered, they stay when the voters change.
	Seeds []string `json:"seeds,omitempty"`
	// Reached has the endpoint that last worked for each voter, such as a DNS name or a port forward.
	Reached map[identity.PublicKey]string `json:"reached,omitempty"`
	// Resolved has the address at which each DNS name in Remembered last worked, for a start while DNS is down.
	Resolved map[string]netip.AddrPort `json:"resolved,omitempty"`
	// FleetID is the hash of FleetSecret. The fleet shows the secret to a joining machine, to prove that it has not
	// just copied another fleet's id.
	FleetSecret string `json:"fleet_secret,omitempty"`
	// BoundTo is the only fleet that this machine may join. It is set when a member loses its fleet, although no
	// administrator told it to leave. Say birch's fleet merges into alder's. birch is then bound to alder's fleet, so
	// that it cannot end up in a stranger's.
	BoundTo *formation.Pin `json:"bound_to,omitempty"`
	// Pooled is the id that a pool's invite last gave this machine. It stays while the machine uses its key's hash.
	Pooled PooledID `json:"pooled,omitzero"`

	Succession // which voter this machine follows after a recovery
}

// PooledID is a machine's id in a pool of one fleet.
type PooledID struct {
	FleetID string `json:"cluster"`
	NodeID  string `json:"node_id"`
}

// Joined is the approval with which this node joined its fleet.
type Joined struct {
	Signer string `json:"signer"`           // the key that signed the approval; each start checks it against the pin
	Roster []byte `json:"roster,omitempty"` // the voters, as a wire.Roster in JSON; a learner keeps it up to date
	Chosen bool   `json:"chosen,omitempty"` // joined by --fleet-id or an invite, and not by trust on first use
}

// Rejection is a fleet that this node does not ask to join for a while.
type Rejection struct {
	FleetID string `json:"cluster"`
	Until   int64  `json:"until"`              // Unix seconds; a start cuts the wait to at most an hour
	ByFleet bool   `json:"by_fleet,omitempty"` // the fleet said no; false if this node has left or cancelled
}

// Recovery describes how this machine becomes the only voter of its fleet, after most voters were lost.
type Recovery struct {
	Epoch uint64 `json:"epoch"` // the fleet's count of recoveries, including this one
	From  string `json:"from"`  // where the fleet's state comes from; one of the constants below
}

// Values of Recovery.From.
const (
	FromLearner = string(formation.Learner)
	FromVoter   = string(formation.Voter)
	FromBackup  = "backup"

	FromFormerVoter = "former-voter" // the state that this learner kept in FormerVoterDir when it was a voter
)

// IsVoter is also true for a machine that is alone in a fleet that somebody has used.
func (r Record) IsVoter() bool {
	return r.Mode == formation.Voter || (r.Mode == formation.Solitary && r.Established)
}

// MayChangeID reports whether nothing counts on this machine's id: no fleet, and no state from its time as a voter.
func (r Record) MayChangeID() bool { return !r.Established || (r.Unapproved && r.FormerVoter == nil) }

// validate returns ErrRecord with the names of the invalid fields.
func (r *Record) validate() error {
	var invalid []string
	check := func(field string, ok bool) {
		if !ok {
			invalid = append(invalid, field)
		}
	}

	check("format", r.Format >= 1 && r.Format <= RecordFormat)
	check("node_id", terms.ValidGeneratedID(r.NodeID))
	check("public_key", validKey(r.PublicKey))
	check("mode", slices.Contains(formation.Modes, r.Mode))
	check("cluster", terms.ValidGeneratedID(r.FleetID))
	hasTarget := r.Target != nil
	isPending := r.Mode == formation.Pending
	check("target", hasTarget == isPending)
	check("rejections", all(r.Rejections, func(rejection Rejection) bool {
		return validFleetID(rejection.FleetID) && rejection.Until >= 0
	}))
	check("revoked_in", all(r.RevokedIn, validFleetID))
	check("remembered", all(r.Remembered, wire.ValidEndpoint))
	check("former_addresses", all(r.FormerAddresses, wire.ValidEndpoint))

	if target := r.Target; target != nil {
		check("target.cluster", validFleetID(target.FleetID))
		check("target.endpoint", wire.ValidEndpoint(target.Endpoint))
		check("target.fallback", target.Fallback == "" || wire.ValidEndpoint(target.Fallback))
		usable := func(k identity.PublicKey) bool { return k.Check() == nil }
		check("target.keys", len(target.Keys) > 0 && all(target.Keys, usable))
	}
	if joined := r.Joined; joined != nil {
		check("joined.signer", validKey(joined.Signer))
		check("joined.roster", len(joined.Roster) == 0 || json.Valid(joined.Roster))
	}
	if r.Recovery != nil { // A recovery makes this machine the only voter, and the first recovery has epoch 1.
		check("recovery", r.Mode == formation.Voter && r.Recovery.Epoch > 0)
		sources := []string{FromLearner, FromVoter, FromBackup, FromFormerVoter}
		check("recovery.from", slices.Contains(sources, r.Recovery.From))
	}
	if len(r.Order) > 0 || r.OldFleetID != "" {
		order, err := wire.DecodeMergeOrder(r.Order)
		check("order", err == nil && validFleetID(r.OldFleetID) && order.OldFleetID == r.OldFleetID)
	}

	if len(invalid) > 0 {
		return fmt.Errorf("%w: fields %q", ErrRecord, invalid)
	}
	return nil
}

func all[T any](list []T, valid func(T) bool) bool {
	return !slices.ContainsFunc(list, func(x T) bool { return !valid(x) })
}

func validKey(text string) bool {
	_, err := identity.ParsePublicKey(text)
	return err == nil
}

// validFleetID checks the id of another fleet. It accepts any id that the protocol allows, and not only generated ids.
func validFleetID(id string) bool { return id != "" && len(id) <= wire.MaxID && wire.ValidText(id) }

// encodeRecord refuses a record that the next start could not read.
func encodeRecord(r *Record) ([]byte, error) {
	if err := r.validate(); err != nil {
		return nil, err
	}
	body, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return nil, err
	}

	// Seal adds a header line with the file's type, format and checksum. It does not encrypt.
	data := Seal(recordMagic, RecordFormat, append(body, '\n'))
	if len(data) > maxRecordBytes {
		return nil, fmt.Errorf("%w: it has %d bytes, but the limit is %d", ErrRecord, len(data), maxRecordBytes)
	}
	return data, nil
}

func decodeRecord(data []byte) (r Record, err error) {
	if err := unsealJSON(recordMagic, RecordFormat, data, &r); err != nil {
		return Record{}, err
	}
	return r, r.validate()
}

func readRecord(dir string) (Record, error) {
	data, err := readFile(filepath.Join(dir, RecordFile), maxRecordBytes)
	if err != nil {
		return Record{}, err
	}
	return decodeRecord(data)
}

// clone returns a deep copy.
func (r Record) clone() Record {
	if r.Target != nil {
		r.Target = new(*r.Target)
		r.Target.Keys = slices.Clone(r.Target.Keys)
	}
	if r.Joined != nil {
		r.Joined = new(*r.Joined)
		r.Joined.Roster = slices.Clone(r.Joined.Roster)
	}
	if r.BoundTo != nil {
		r.BoundTo = new(*r.BoundTo)
		r.BoundTo.Keys = slices.Clone(r.BoundTo.Keys)
	}
	if r.Recovery != nil {
		r.Recovery = new(*r.Recovery)
	}

	r.Succession = r.Succession.clone()
	r.Rejections = slices.Clone(r.Rejections)
	r.RevokedIn = slices.Clone(r.RevokedIn)
	r.Remembered = slices.Clone(r.Remembered)
	r.Reached = maps.Clone(r.Reached)
	r.Resolved = maps.Clone(r.Resolved)
	r.Seeds = slices.Clone(r.Seeds)
	r.Order = slices.Clone(r.Order)
	return r
}
