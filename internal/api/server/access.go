package server

import (
	"cmp"
	"net/netip"

	"pace-node/internal/api"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

// Peer is the sender of a request.
type Peer struct {
	Local   bool               // on the admin socket; Key, Addr and Session are then zero
	Limited bool               // on the socket for accounts with fewer rights, such as CI's; Local is set too
	Account uint32             // with Local: the client's user id, if it is known
	Key     identity.PublicKey // the session's TLS key
	Addr    netip.AddrPort     // the session's remote address
	Session *transport.Session // nil for a request from this machine
}

// peerKind is a peer's role at the time of a request.
type peerKind string

const (
	kindNonMember peerKind = "a stranger" // also a machine that waits for approval
	kindRevoked   peerKind = "a removed machine"
	kindLearner   peerKind = "a learner"
	kindVoter     peerKind = "a voter"
	kindLocal     peerKind = "the admin socket"
	kindLimited   peerKind = "a limited login"
)

// classify returns the peer's kind, and the backend's reason if it gave one for denying access.
func (s *Server) classify(peer Peer) (peerKind, *wire.Error) {
	if peer.Limited {
		return kindLimited, nil
	}
	if peer.Local {
		return kindLocal, nil
	}
	role, denied := s.cfg.Backend.Access(peer)
	switch {
	case denied != nil && denied.Code == wire.CodeRevoked:
		return kindRevoked, denied
	case denied != nil:
		return kindNonMember, denied
	case role == wire.AccessMember: // As a role, this means a member that is not a voter.
		return kindLearner, nil
	case role == wire.AccessVoter:
		return kindVoter, nil
	}
	return kindNonMember, nil
}

// allowed reports whether this kind of peer may send the method.
func allowed(method wire.MethodInfo, kind peerKind) bool {
	// MemberOp and AdminOp each carry one of many pacectl operations. A limited login may send both methods.
	// Package api then decides whether that login may request the operation inside.
	if kind == kindLimited {
		return method.Method == wire.MethodMemberOp || method.Method == wire.MethodAdminOp
	}
	local := kind == kindLocal
	voter := kind == kindVoter

	// A client of the admin socket has no machine key. So it cannot send the requests that speak for a machine:
	// Enroll (a join request), and the methods for members other than MemberOp, such as Follow and Announce.
	switch method.Access {
	case wire.AccessAnybody:
		if local {
			return method.Method != wire.MethodEnroll
		}
		return true
	case wire.AccessMember:
		if local {
			return method.Method == wire.MethodMemberOp
		}
		return voter || kind == kindLearner
	case wire.AccessAdministrator:
		return voter || local
	case wire.AccessVoter:
		return voter
	case wire.AccessLocal:
		return local
	}
	return false
}

// authorize returns why peer may not send the method now, or nil.
func (s *Server) authorize(peer Peer, method wire.MethodInfo) error {
	const approve = "to add the machine, run sudo pacectl approve on a voter"
	kind, denied := s.classify(peer)
	switch {
	case allowed(method, kind):
		return nil
	case kind == kindLimited:
		return api.ErrLimitedLogin
	case kind == kindRevoked:
		const reset = "to join again, run sudo pace-node --reset-identity on the removed machine"
		return wire.NewError(denied.Code, denied.Text, cmp.Or(denied.Hint, reset))
	case denied != nil && denied.Code == wire.CodeMerged:
		return denied // The error tells a former member which fleet this one merged into.
	case denied != nil && denied.Code == wire.CodeNotMember:
		return wire.NewError(denied.Code, denied.Text, cmp.Or(denied.Hint, approve))
	case kind == kindNonMember:
		return wire.NewError(wire.CodeNotMember, "this machine is not in the fleet", approve)
	case method.Access == wire.AccessLocal:
		return api.Refuse("other machines may not make this request", "Run the command on that machine.")
	case kind != kindLocal && method.Access == wire.AccessVoter:
		// The sender is a learner, as far as this node knows. It may have just been promoted, so allow a retry.
		return wire.NewError(wire.CodeRosterNotApplied,
			"only voters may send "+method.Name+", and the sender is not known as one", "try again in a few seconds")
	default:
		return wire.NewError(wire.CodeRefusedByRule,
			string(kind)+" may not make this request", "run it on a voter; pacectl machines lists them")
	}
}
