package api

import (
	"cmp"
	"net/netip"

	"pace-node/internal/identity"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// Peer is the sender of a request.
type Peer struct {
	Local   bool               // on the admin socket; the other fields are then zero
	Key     identity.PublicKey // the session's TLS key
	ID      string             // from its Hello; a label, never a credential
	Addr    netip.AddrPort     // the session's remote address
	Session *transport.Session // nil for a request from this machine
}

// peerKind is a peer's role at the time of a request.
type peerKind string

const (
	kindStranger peerKind = "a stranger" // also a machine that waits for approval
	kindRevoked  peerKind = "a removed machine"
	kindLearner  peerKind = "a learner"
	kindVoter    peerKind = "a voter"
	kindLeader   peerKind = "the leader"
	kindLocal    peerKind = "the admin socket"
)

// classify returns the peer's kind, and the backend's reason if it gave one for denying access.
func (s *Server) classify(p Peer) (peerKind, *wire.Error) {
	if p.Local {
		return kindLocal, nil
	}
	switch role, denied := s.cfg.Backend.Access(p); {
	case denied != nil && denied.Code == wire.CodeRevoked:
		return kindRevoked, denied
	case denied != nil:
		return kindStranger, denied
	case role == wire.AccessMember:
		return kindLearner, nil
	case role == wire.AccessAdministrator:
		return kindVoter, nil
	case role == wire.AccessLeader:
		return kindLeader, nil
	}
	return kindStranger, nil
}

// allowed reports whether this kind of peer may send the verb. memberOp says that the request is verb.MemberOp.
func allowed(verb wire.VerbInfo, kind peerKind, memberOp bool) bool {
	public, admin := verb.Access == wire.AccessAnybody, verb.Access == wire.AccessAdministrator
	switch kind {
	case kindLocal: // The socket has no key, so it cannot join or act as a member.
		return admin || verb.Verb == wire.VerbStatus || (public && verb.Verb != wire.VerbEnroll)
	case kindLeader:
		return true
	case kindVoter:
		return public || verb.Access == wire.AccessMember || admin
	case kindLearner:
		return public || verb.Access == wire.AccessMember || (memberOp && verb.MemberOp != "")
	}
	return public
}

// authorize returns why p may not send the verb now, or nil.
func (s *Server) authorize(p Peer, verb wire.VerbInfo, memberOp bool) error {
	const approve = "to add the machine, run pacectl approve on a voter"
	switch kind, denied := s.classify(p); {
	case allowed(verb, kind, memberOp):
		return nil
	case kind == kindRevoked:
		const reset = "to join again, run pace-node --reset-identity on the removed machine"
		return wire.NewError(denied.Code, denied.Text, cmp.Or(denied.Hint, reset))
	case denied != nil && denied.Code == wire.CodeMerged:
		return denied // It tells a former member where the fleet went.
	case denied != nil && denied.Code == wire.CodeNotMember:
		return wire.NewError(denied.Code, denied.Text, cmp.Or(denied.Hint, approve))
	case kind == kindStranger:
		return wire.NewError(wire.CodeNotMember, "this machine is not in the fleet", approve)
	case kind != kindLocal && verb.Access == wire.AccessLeader:
		// The sender may have won an election that this node has not heard of yet.
		return wire.NewError(wire.CodeRosterNotApplied,
			"only the leader may send "+verb.Name+", and the sender is not known to lead", "try again in a few seconds")
	default:
		return wire.NewError(wire.CodeRefusedByRule,
			string(kind)+" may not make this request", "run it on a voter; pacectl machines lists them")
	}
}

// isMemberOp reports whether body is the operation that any member may request for itself.
func isMemberOp(p Peer, verb wire.VerbInfo, body []byte) bool {
	r, err := wire.DecodeDocument[wire.ChangeRequest](body)
	return err == nil && r.Op == verb.MemberOp && (r.ID == "" || r.ID == p.ID)
}
