package fleet

import (
	"strings"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// MembershipVerb is what an operator, or a machine for itself, asks of the roster.
type MembershipVerb uint8

// Membership verbs.
const (
	VerbAdmitLearner MembershipVerb = iota + 1 // --cluster-admit-learner=<id>[@<key>]
	VerbAdmit                                  // --cluster-admit=<id>=<host>:<port>[@<key>]
	VerbForget                                 // --cluster-forget=<id>
	VerbLeave                                  // pacectl leave, of the machine itself
)

// Subject is what the roster holds under the id that a verb names.
type Subject uint8

// Subjects.
const (
	SubjectAny Subject = iota // in a rule: whatever it is
	SubjectUnknown
	SubjectAwaited // pre-approved, not here yet
	SubjectLearner
	SubjectPending // voter-pending
	SubjectVoter   // one of several
	SubjectOnlyVoter
	SubjectLeaving
)

// KeyRelation is how the key that a verb names stands to the roster.
type KeyRelation uint8

// Key relations.
const (
	KeyAny     KeyRelation = iota // in a rule: whatever it is
	KeyNone                       // no key was named
	KeySame                       // the member's own
	KeyOther                      // another than the member's, or that of an unknown machine
	KeyRevoked                    // a revoked one
	KeyForeign                    // that of another member
)

// MembershipAction is what a rule says to do.
type MembershipAction uint8

// Membership actions.
const (
	DoRefuse MembershipAction = iota
	DoNothing
	DoPreApprove
	DoPreApproveSeat
	DoUnapprove
	DoPromote
	DoDemote
	DoRecordMove
	DoRekey
	DoRemove
	DoRemoveAndRevoke
	DoLeaveVotersFirst // wish leaving; removed once it is out of consensus
)

// MembershipRule is one row of the membership rules: the first that fits decides. Text and Hint say it to the operator;
// %s in Text is the id.
type MembershipRule struct {
	Verb    MembershipVerb
	Subject Subject
	Key     KeyRelation
	Do      MembershipAction
	Text    string
	Hint    string
}

const (
	hintReset  = "To join again, stop that machine's node and run there: pace-node --reset-identity"
	hintKey    = "Use ID@KEY. To see both, run on that machine: pace-node --print-identity"
	hintList   = "To list the machines, run: pacectl machines"
	hintVoter  = "Make another machine a voter first: pacectl promote "
	hintWait   = "Wait until it is removed. To check, run: pacectl machines"
	textRevoke = "the key given for %s is revoked and cannot join again"
	textOther  = "the key given for %s belongs to another machine"
)

// MembershipRules is the one table of the membership verbs.
var MembershipRules = []MembershipRule{
	{VerbAdmitLearner, SubjectAny, KeyRevoked, DoRefuse, textRevoke, hintReset},
	{VerbAdmitLearner, SubjectAny, KeyForeign, DoRefuse, textOther, hintList},
	{VerbAdmitLearner, SubjectUnknown, KeyNone, DoRefuse, "%s is unknown, and approving it in advance needs its key",
		hintKey},
	{VerbAdmitLearner, SubjectUnknown, KeyOther, DoPreApprove,
		"%s is approved in advance. It joins as soon as it asks.", ""},
	{VerbAdmitLearner, SubjectAwaited, KeyNone, DoNothing, "%s is already approved in advance.", ""},
	{VerbAdmitLearner, SubjectAwaited, KeyOther, DoPreApprove,
		"%s is approved in advance. It joins as soon as it asks.", ""},
	{VerbAdmitLearner, SubjectLearner, KeyNone, DoNothing, "%s is already a learner.", ""},
	{VerbAdmitLearner, SubjectLearner, KeySame, DoNothing, "%s is already a learner.", ""},
	{VerbAdmitLearner, SubjectLearner, KeyOther, DoRekey, "%s now has the new key.", ""},
	{VerbAdmitLearner, SubjectPending, KeyNone, DoDemote, "%s stays a learner.", ""},
	{VerbAdmitLearner, SubjectPending, KeySame, DoDemote, "%s stays a learner.", ""},
	{VerbAdmitLearner, SubjectPending, KeyOther, DoRekey, "%s now has the new key, and is a learner.", ""},
	{VerbAdmitLearner, SubjectVoter, KeyNone, DoDemote, "%s becomes a learner.", ""},
	{VerbAdmitLearner, SubjectVoter, KeySame, DoDemote, "%s becomes a learner.", ""},
	{VerbAdmitLearner, SubjectVoter, KeyOther, DoRekey, "%s now has the new key, and is a learner.", ""},
	{VerbAdmitLearner, SubjectOnlyVoter, KeyAny, DoRefuse, "%s is the only voter, and a fleet needs one", hintVoter},
	{VerbAdmitLearner, SubjectLeaving, KeyAny, DoRefuse, "%s is being removed", hintWait},

	{VerbAdmit, SubjectAny, KeyRevoked, DoRefuse, textRevoke, hintReset},
	{VerbAdmit, SubjectAny, KeyForeign, DoRefuse, textOther, hintList},
	{VerbAdmit, SubjectUnknown, KeyNone, DoRefuse, "%s is unknown, and approving it in advance needs its key", hintKey},
	{VerbAdmit, SubjectUnknown, KeyOther, DoPreApproveSeat,
		"%s is approved in advance. It becomes a voter as soon as it joins.", ""},
	{VerbAdmit, SubjectAwaited, KeyNone, DoRefuse, "%s has not joined yet, so promoting it needs its key", hintKey},
	{VerbAdmit, SubjectAwaited, KeyOther, DoPreApproveSeat,
		"%s is approved in advance. It becomes a voter as soon as it joins.", ""},
	{VerbAdmit, SubjectLearner, KeyNone, DoPromote, "%s becomes a voter once it has caught up.", ""},
	{VerbAdmit, SubjectLearner, KeySame, DoPromote, "%s becomes a voter once it has caught up.", ""},
	{VerbAdmit, SubjectLearner, KeyOther, DoRekey, "%s now has the new key.", ""},
	{VerbAdmit, SubjectPending, KeyNone, DoRecordMove, "%s is being promoted.", ""},
	{VerbAdmit, SubjectPending, KeySame, DoRecordMove, "%s is being promoted.", ""},
	{VerbAdmit, SubjectPending, KeyOther, DoRekey,
		"%s now has the new key, and is a learner. Promote it again when it is online.", ""},
	{VerbAdmit, SubjectVoter, KeyNone, DoRecordMove, "%s is a voter, and its address is up to date.", ""},
	{VerbAdmit, SubjectVoter, KeySame, DoRecordMove, "%s is a voter, and its address is up to date.", ""},
	{VerbAdmit, SubjectVoter, KeyOther, DoRekey,
		"%s now has the new key, and is a learner. Promote it again when it is online.", ""},
	{VerbAdmit, SubjectOnlyVoter, KeyNone, DoRecordMove, "%s is a voter, and its address is up to date.", ""},
	{VerbAdmit, SubjectOnlyVoter, KeySame, DoRecordMove, "%s is a voter, and its address is up to date.", ""},
	{VerbAdmit, SubjectOnlyVoter, KeyOther, DoRefuse, "%s is the only voter, so its key cannot be changed", hintVoter},
	{VerbAdmit, SubjectLeaving, KeyAny, DoRefuse, "%s is being removed", hintWait},

	{VerbForget, SubjectUnknown, KeyAny, DoRefuse, "there is no machine %s", hintList},
	{VerbForget, SubjectAwaited, KeyAny, DoUnapprove, "%s is no longer approved in advance.", ""},
	{VerbForget, SubjectLearner, KeyAny, DoRemoveAndRevoke, "%s is removed, and its key is revoked", ""},
	{VerbForget, SubjectPending, KeyAny, DoLeaveVotersFirst, "%s is being demoted, and will then be removed.", ""},
	{VerbForget, SubjectVoter, KeyAny, DoLeaveVotersFirst, "%s is being demoted, and will then be removed.", ""},
	{VerbForget, SubjectOnlyVoter, KeyAny, DoRefuse, "%s is the only voter and cannot be removed", hintVoter},
	{VerbForget, SubjectLeaving, KeyAny, DoRemoveAndRevoke, "%s is removed, and its key is revoked", ""},

	{VerbLeave, SubjectUnknown, KeyAny, DoRefuse, "there is no machine %s", hintList},
	{VerbLeave, SubjectAwaited, KeyAny, DoRefuse, "%s is not a member yet", hintList},
	{VerbLeave, SubjectLearner, KeyAny, DoRemove, "%s has left. Its key is not revoked.", ""},
	{VerbLeave, SubjectPending, KeyAny, DoLeaveVotersFirst, "%s is being demoted, and will then leave.", ""},
	{VerbLeave, SubjectVoter, KeyAny, DoLeaveVotersFirst, "%s is being demoted, and will then leave.", ""},
	{VerbLeave, SubjectOnlyVoter, KeyAny, DoRefuse, "%s is the last voter and cannot leave", hintVoter},
	{VerbLeave, SubjectLeaving, KeyAny, DoRemove, "%s has left. Its key is not revoked.", ""},
}

// noRule is what a verb gets that no row fits, which the table's test excludes.
var noRule = MembershipRule{Do: DoRefuse, Text: "that is not possible for %s", Hint: hintList}

func lookupRule(verb MembershipVerb, s Subject, k KeyRelation) *MembershipRule {
	for i := range MembershipRules {
		r := &MembershipRules[i]
		if r.Verb == verb && (r.Subject == SubjectAny || r.Subject == s) && (r.Key == KeyAny || r.Key == k) {
			return r
		}
	}
	return &noRule
}

func (r *MembershipRule) say(id string) string { return strings.ReplaceAll(r.Text, "%s", clip(id)) }

func (r *MembershipRule) refusal(v *View, id string) *refusal {
	return &refusal{text: r.say(v.NameOf(id)), hint: r.hint(v)}
}

func (r *MembershipRule) hint(v *View) string {
	if r.Hint == hintVoter {
		return v.PromoteHint()
	}
	return r.Hint
}

// PromoteHint tells a person how to replace the only voter. It names a learner if there is one.
func (v *View) PromoteHint() string {
	for _, m := range v.members {
		if m.Role == RoleLearner && m.Arrived {
			return hintVoter + v.NameOf(m.ID)
		}
	}
	return hintVoter + "MACHINE"
}

// subject says what the roster holds under an id.
func (v *View) subject(id string) Subject {
	m := v.record(id)
	if m == nil {
		for i := range v.pre {
			if v.pre[i].ID == id {
				return SubjectAwaited
			}
		}
		return SubjectUnknown
	}
	switch m.Role {
	case RoleLearner:
		return SubjectLearner
	case RoleVoterPending:
		return SubjectPending
	case RoleLeaving:
		return SubjectLeaving
	}
	if v.CountRole(RoleVoter) == 1 {
		return SubjectOnlyVoter
	}
	return SubjectVoter
}

func (v *View) keyRelation(id string, key *identity.PublicKey) KeyRelation {
	if key == nil {
		return KeyNone
	}
	if m := v.record(id); m != nil && m.Key == *key {
		return KeySame
	}
	if _, ok := v.Revoked(*key); ok {
		return KeyRevoked
	}
	if _, ok := v.ByKey(*key); ok {
		return KeyForeign
	}
	return KeyOther
}

// Decision is what the membership rules say to a verb.
type Decision struct {
	Do      MembershipAction
	Command Command // to propose; only when there is something to commit
	Commit  bool
	Text    string // what is done, or why it is refused
	Hint    string // what to do after a refusal
}

// Refused reports whether the rules refuse the verb.
func (d *Decision) Refused() bool { return d.Do == DoRefuse }

// Decide asks the membership rules what a verb means now. id is the machine's, key what the operator named or nil,
// endpoint the consensus endpoint that VerbAdmit names (host:port) or empty.
func (v *View) Decide(verb MembershipVerb, id string, key *identity.PublicKey, endpoint, by string, at int64) Decision {
	if r := checkID(id); r != nil {
		return Decision{Text: r.text, Hint: r.hint}
	}
	if endpoint != "" {
		if r := checkEndpoints(wire.Endpoints{Raft: endpoint}); r != nil {
			return Decision{Text: r.text, Hint: r.hint}
		}
	}
	rule := lookupRule(verb, v.subject(id), v.keyRelation(id, key))
	d := Decision{Do: rule.Do, Text: rule.say(v.NameOf(id)), Hint: rule.hint(v)}
	switch rule.Do {
	case DoPreApprove:
		d.Command, d.Commit = PreApprove(id, *key, false, by, at), true
	case DoPreApproveSeat:
		d.Command, d.Commit = PreApproveSeat(id, *key, endpoint, by, at), true
	case DoPromote:
		e, _ := v.moved(id, endpoint)
		d.Command, d.Commit = Promote(id, e, by, at), true
	case DoDemote:
		d.Command, d.Commit = SetRole(id, RoleLearner, by, at), true
	case DoLeaveVotersFirst:
		d.Command, d.Commit = LeaveVoters(id, verb == VerbLeave, by, at), true
	case DoUnapprove:
		d.Command, d.Commit = Unapprove(id, by, at), true
	case DoRekey:
		d.Command, d.Commit = Rekey(id, *key, by, at), true
	case DoRemove:
		d.Command, d.Commit = Leave(id, by, at), true
		v.underway(&d, id, true, by, at)
	case DoRemoveAndRevoke:
		d.Command, d.Commit = Forget(id, by, at), true
		if m := v.record(id); m != nil {
			d.Text += ": " + m.Key.String()
		}
		v.underway(&d, id, false, by, at)
	case DoRecordMove:
		e, moved := v.moved(id, endpoint)
		d.Command, d.Commit = MoveEndpoint(id, e, by, at), moved
	}
	return d
}

// underway turns the removal of a member that is being taken out of consensus into the wish for it: whoever does that
// removes it once it is out. A machine that is forgotten meanwhile is not let go unrevoked.
func (v *View) underway(d *Decision, id string, ownWish bool, by string, at int64) {
	m := v.record(id)
	if m == nil || m.Role != RoleLeaving {
		return
	}
	d.Do, d.Text = DoLeaveVotersFirst, v.NameOf(id)+" is already being removed."
	d.Command, d.Commit = LeaveVoters(id, false, by, at), m.OwnWish && !ownWish
}

// moved returns the endpoints of a member whose consensus endpoint an operator names anew; where both shared a host the
// 0xFC endpoint moves along.
func (v *View) moved(id, raft string) (e wire.Endpoints, moved bool) {
	m := v.record(id)
	if m == nil || raft == "" || raft == m.Endpoints.Raft {
		return wire.Endpoints{}, false
	}
	e.Raft = raft
	if sharesHost(m.Endpoints) {
		_, port := splitEndpoint(m.Endpoints.FC)
		host, _ := splitEndpoint(raft)
		e.FC = host + ":" + port
	}
	return e, true
}

// movedByItself returns the endpoints of a member that announces some. A learner's are its own word; a voter's move with
// its word only where both share a host before and after, so that no announcement points consensus at a stranger.
func movedByItself(m *Member, said wire.Endpoints) wire.Endpoints {
	e := m.Endpoints
	if m.Role == RoleLearner {
		if said.FC != "" {
			e.FC = said.FC
		}
		e.Raft = said.Raft
		return e
	}
	if e == (wire.Endpoints{}) || sharesHost(e) && sharesHost(said) {
		return said
	}
	return e
}

func sharesHost(e wire.Endpoints) bool {
	a, _ := splitEndpoint(e.FC)
	b, _ := splitEndpoint(e.Raft)
	return a != "" && a == b
}

func splitEndpoint(s string) (host, port string) {
	at := strings.LastIndexByte(s, ':')
	if at < 0 {
		return "", ""
	}
	return s[:at], s[at+1:]
}

// RoleMove is one row of the table of role changes.
type RoleMove struct {
	From, To Role
	Allowed  bool
}

// RoleMoves is the table of role changes that the reconciler may record. A member that leaves never comes back.
var RoleMoves = []RoleMove{
	{RoleLearner, RoleVoterPending, true},
	{RoleLearner, RoleVoter, true}, // raft holds it as a voter already: the entry follows the fact
	{RoleLearner, RoleLeaving, false},
	{RoleVoterPending, RoleLearner, true},
	{RoleVoterPending, RoleVoter, true},
	{RoleVoterPending, RoleLeaving, true},
	{RoleVoter, RoleLearner, true},
	{RoleVoter, RoleVoterPending, false},
	{RoleVoter, RoleLeaving, true},
	{RoleLeaving, RoleLearner, false},
	{RoleLeaving, RoleVoterPending, false},
	{RoleLeaving, RoleVoter, false},
}

func roleMove(from, to Role) bool {
	for i := range RoleMoves {
		if RoleMoves[i].From == from && RoleMoves[i].To == to {
			return RoleMoves[i].Allowed
		}
	}
	return false
}
