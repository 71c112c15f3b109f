package wire

import "slices"

// SummaryState says how far a fleet has formed.
type SummaryState uint8

// The states of a summary.
const (
	StateSolitary    SummaryState = 1 // a new fleet of one machine
	StateEstablished SummaryState = 2 // a fleet that is in use, and so never asks to join another
	StatePending     SummaryState = 3 // the sender has asked to join another fleet
)

// Valid reports whether s is a known state.
func (s SummaryState) Valid() bool { return s >= StateSolitary && s <= StatePending }

func (s SummaryState) String() string { return enumName(s, "solitary", "established", "pending") }

// Leader names the leader of a fleet. Any part may be missing.
type Leader struct {
	ID       string
	Endpoint string
	Key      [32]byte
	HasKey   bool
}

// Summary is a node's public description of its fleet. Discovery broadcasts it, and a machine chooses the fleet to join
// by the summaries that it receives.
type Summary struct {
	FleetID      string
	State        SummaryState
	Created      uint64   // Unix seconds
	Leader       Leader   // unless State is StatePending
	Asked        Leader   // if State is StatePending: the leader of the fleet that the sender asked to join
	Node         string   // the sender's id
	RaftEndpoint string   // the sender's host:port for consensus; empty on a learner
	Members      []string // the ids of some members: at most MaxMembers, and none twice
	Total        uint64   // the number of all members, including those that Members leaves out
	OwnEndpoint  string   // the sender's host:port for requests
}

// encodedLeader returns a pointer to s.Asked or s.Leader, whichever s.State uses. Both share one position in the
// encoding, so only that one is sent.
func (s *Summary) encodedLeader() *Leader {
	if s.State == StatePending {
		return &s.Asked
	}
	return &s.Leader
}

// AppendSummary encodes s without validating it.
func AppendSummary(dst []byte, s *Summary) []byte {
	var members []byte
	for _, id := range s.Members {
		members = AppendText(members, id)
	}

	leader := s.encodedLeader()
	return appendFields(dst, s.FleetID, uint8(s.State), s.Created, leader.ID, leader.Endpoint, s.Node, s.RaftEndpoint,
		members, s.Total, s.OwnEndpoint, optional(leader.Key, leader.HasKey))
}

// DecodeSummary is the inverse of AppendSummary.
func DecodeSummary(b []byte) (Summary, error) {
	r := &reader{rest: b}
	summary := Summary{FleetID: r.id(), State: SummaryState(r.u8()), Created: r.u64()}
	leader := summary.encodedLeader() // points into summary
	leader.ID = r.text(MaxID)
	leader.Endpoint = r.endpoint()
	summary.Node = r.text(MaxID)
	summary.RaftEndpoint = r.endpoint()
	summary.Members = r.members()
	summary.Total = r.u64()
	summary.OwnEndpoint = r.endpoint()
	leader.Key, leader.HasKey = r.optional32()

	r.require(summary.State.Valid() && summary.Total >= uint64(len(summary.Members)))
	return finish(r, summary)
}

// members reads a field that holds one nested field for each member's id.
func (r *reader) members() []string {
	list := &reader{rest: r.bytes(MaxDatagram)}
	ids := make([]string, 0, MaxMembers)
	for len(list.rest) > 0 { // A failed read or require empties list.rest, which ends the loop.
		id := list.id()
		list.require(len(ids) < MaxMembers && !slices.Contains(ids, id))
		ids = append(ids, id)
	}
	r.require(!list.bad)
	return append([]string(nil), ids...) // nil if empty
}

// summary reads a field that holds an encoded summary. It also returns the field's bytes, which a signature covers.
func (r *reader) summary() (s Summary, raw []byte) {
	raw = r.bytes(MaxAnswer)
	s, err := DecodeSummary(raw)
	r.require(err == nil)
	return s, raw
}

// FitSummary encodes s with as many members as fit into a discovery datagram.
// It returns false if s is invalid, or is too large even without members.
func FitSummary(s *Summary) (raw []byte, ok bool) {
	short := *s
	for count := min(len(s.Members), MaxMembers); count >= 0; count-- {
		short.Members = s.Members[:count]
		raw = AppendSummary(raw[:0], &short)
		// The largest discovery datagram is the proof, which holds the summary, a nonce, a key and a signature.
		if ProofSize(len(raw)) > MaxDatagram {
			continue
		}

		// Never send what a receiver would refuse.
		if _, err := DecodeSummary(raw); err != nil {
			break
		}
		return raw, true
	}
	return nil, false
}

// FleetSummaryRequest asks a node for its signed summary over TCP, which also works where broadcasts do not reach.
// The answer's signature covers Nonce, so an old answer cannot be replayed.
type FleetSummaryRequest struct{ Nonce [32]byte }

// Append encodes the request.
func (r *FleetSummaryRequest) Append(dst []byte) []byte { return appendFields(dst, r.Nonce) }

// DecodeFleetSummaryRequest is the inverse of Append.
func DecodeFleetSummaryRequest(b []byte) (FleetSummaryRequest, error) {
	r := &reader{rest: b}
	return finish(r, FleetSummaryRequest{Nonce: r.bytes32()})
}

// FleetSummaryAnswer is a signed summary that is sent over a session.
type FleetSummaryAnswer struct {
	Summary   Summary  // decoded from Raw; Append ignores it
	Raw       []byte   // the encoded summary
	Key       [32]byte // the sender's machine key
	Signature [64]byte // by Key, over FleetSummaryMessage

	// Vouch is a second signature, over VouchMessage. With it, the sender states that its administrator chose the fleet
	// in the summary. Otherwise Vouch is nil. A fleet merges into another fleet only if one of its own voters vouches
	// for that other fleet.
	Vouch *[64]byte
}

// Append encodes the answer.
func (a *FleetSummaryAnswer) Append(dst []byte) []byte {
	dst = appendFields(dst, a.Raw, a.Key, a.Signature)
	if a.Vouch != nil {
		dst = appendFields(dst, *a.Vouch)
	}
	return dst
}

// DecodeFleetSummaryAnswer is the inverse of Append.
func DecodeFleetSummaryAnswer(b []byte) (answer FleetSummaryAnswer, err error) {
	r := &reader{rest: b}
	answer.Summary, answer.Raw = r.summary()
	answer.Key = r.bytes32()
	answer.Signature = r.signature()
	if len(r.rest) > 0 {
		answer.Vouch = new(r.signature())
	}
	return finish(r, answer)
}
