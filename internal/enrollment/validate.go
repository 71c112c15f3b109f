package enrollment

import (
	"cmp"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// Limits in bytes. They match those of the fleet's state, so that every waiting machine can be approved.
const (
	MaxName     = 255
	MaxPlatform = 64
	MaxVersion  = 64
	MaxEndpoint = 253 + 2 + 6 // a DNS name, brackets and a port
)

// validate returns the first refusal that applies, or nil. The expensive signature check comes last.
func (l *List) validate(r *Request, f *FleetState) *refusal {
	const (
		upgrade       = "Upgrade this machine. It will then ask again."
		resetIdentity = "Stop that machine's node and run there: sudo pace-node --reset-identity"
		fixAddress    = "Fix --advertise on that machine, and remove --discovery-loopback."
	)
	validText := func(text string, limit int) bool { return len(text) <= limit && wire.ValidText(text) }
	key := identity.PublicKey(r.Key)
	reach := wire.ReachOf(r.Endpoint)
	forbiddenLoopback := reach == wire.ReachLoopback && !l.sameMachine(r)

	switch {
	case r.Format < 1:
		return refuse(RefusalFormat, wire.CodeRefusedByRule, upgrade,
			"the machine did not say which data format it supports")
	case r.Format < f.FormatInUse:
		return refuse(RefusalFormat, wire.CodeNewerFormat, upgrade,
			"this machine supports data formats up to %d, but the fleet uses %d", r.Format, f.FormatInUse)
	case !wire.ValidID(r.ID):
		return refuse(RefusalInvalid, wire.CodeMalformed, resetIdentity,
			"the id %.80q must have 1 to 64 letters, digits, dots, underscores or hyphens", r.ID)
	case len(r.Endpoint) > MaxEndpoint || !wire.ValidEndpoint(r.Endpoint):
		return refuse(RefusalInvalid, wire.CodeMalformed, fixAddress,
			"the address %.80q must be HOST:PORT, with at most %d bytes", r.Endpoint, MaxEndpoint)
	case reach == wire.ReachNobody || forbiddenLoopback:
		return refuse(RefusalInvalid, wire.CodeRefusedByRule, fixAddress,
			"the machine at %s advertises %.80q, which other machines cannot reach", r.Source, r.Endpoint)
	case !validText(r.Name, MaxName):
		return refuse(RefusalInvalid, wire.CodeRefusedByRule, "Fix --name on that machine.",
			"the name %.80q has a control character or more than %d bytes", r.Name, MaxName)
	case !validText(r.Platform, MaxPlatform) || !validText(r.Version, MaxVersion):
		return refuse(RefusalInvalid, wire.CodeRefusedByRule, upgrade, "the platform or version is invalid")
	case key.Check() != nil:
		return refuse(RefusalInvalid, wire.CodeMalformed, resetIdentity, "%v", key.Check())
	case key != r.SessionKey:
		return refuse(RefusalSignature, wire.CodeKeyMismatch, "Connect with the key that is in the join request.", "")
	case !identity.Verify(key, r.Message(), r.Signature):
		return refuse(RefusalSignature, wire.CodeBadSignature, "", "")
	}
	return nil
}

// sameMachine reports whether r comes from another node on this machine, and that is allowed.
func (l *List) sameMachine(r *Request) bool { return l.cfg.LoopbackOK && r.Source.Unmap().IsLoopback() }

// validRaftEndpoint returns "" for an invalid endpoint. That is no reason to refuse, because a learner needs none.
func (r *Request) validRaftEndpoint() string {
	if len(r.RaftEndpoint) > MaxEndpoint || !wire.ValidEndpoint(r.RaftEndpoint) {
		return ""
	}
	return r.RaftEndpoint
}

// checkID refuses the id of a machine that the fleet has not approved, unless that is the hash of its key.
// So a new machine cannot choose its own id. Only an administrator or a pool's invite pairs another id with a key.
// A member must ask under the id that the fleet lists for its key.
func (f *FleetState) checkID(row RowID) *wire.Error {
	wanted := row.Key.MachineID()
	if f.IDOf != nil {
		wanted = cmp.Or(f.IDOf(row.Key), wanted)
	}
	if row.ID == wanted {
		return nil
	}
	return wire.NewError(wire.CodeOtherID, wanted, "")
}
