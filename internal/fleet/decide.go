package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// MembershipRequest is an operator's request about one machine.
type MembershipRequest uint8

// Requests.
const (
	RequestMakeLearner MembershipRequest = iota + 1 // make it a learner
	RequestMakeVoter                                // make it a voter
	RequestRemove                                   // remove it, and revoke its key
	RequestLeave                                    // remove it at its own request
)

// MembershipAction tells the leader how to carry out a Decision.
type MembershipAction uint8

// Actions.
const (
	// DoCommitOnly commits Decision.Command, if there is one. It is the zero value.
	DoCommitOnly MembershipAction = iota
	// DoRefuse commits nothing.
	DoRefuse
	// DoDemote makes a voter a learner. Before the commit, the leader copies the secrets that only other voters hold.
	// If the leader itself is that voter, it steps down instead of committing.
	DoDemote
	// DoDemoteAndRemove does the same as DoDemote, and then waits until Reconcile has removed the machine.
	DoDemoteAndRemove
)

// Decision is the answer to a MembershipRequest.
type Decision struct {
	Do      MembershipAction
	Commit  bool // Command must be proposed
	Command Command
	Text    string // what happens, or why the request is refused
	Hint    string // what to do after a refusal
}

// Refused reports whether the request is refused.
func (d *Decision) Refused() bool { return d.Do == DoRefuse }

func (r *refusal) decision() Decision { return Decision{Do: DoRefuse, Text: r.text, Hint: r.hint} }

// Decide turns an operator's request about the machine id into a command. It changes nothing.
// key is that machine's key, and raft is the HOST:PORT at which other voters reach it. Both are optional.
// by is the key of the sender, and at is the time in Unix seconds.
func (v *View) Decide(
	request MembershipRequest, id string, key *identity.PublicKey, raft, by string, at int64,
) Decision {
	if r := cmp.Or(checkID(id), checkEndpoints(wire.Endpoints{Raft: raft})); r != nil {
		return r.decision()
	}

	var d Decision
	member, known := v.Member(id)
	switch {
	case !known:
		d = v.decideNonMember(request, id, key, raft)
	case request == RequestRemove || request == RequestLeave:
		d = v.decideRemoval(&member, request == RequestLeave)
	case member.Role == RoleLeaving:
		d = v.checkNotLeaving(&member).decision()
	case key != nil && *key != member.Key:
		d = v.idTaken(id).decision()
	default:
		d = decideRole(&member, request == RequestMakeVoter, raft)
	}
	if d.Refused() {
		return d
	}

	d.Text = v.NameOf(id) + " " + d.Text
	d.Commit = d.Command.Kind != ""
	if d.Commit {
		d.Command.ID = id
		d.Command.By = by
		d.Command.At = at
		if result := v.Try(d.Command); result.Err != "" {
			return Decision{Do: DoRefuse, Text: result.Err, Hint: result.Hint}
		}
	}
	return d
}

func (v *View) decideNonMember(request MembershipRequest, id string, key *identity.PublicKey, raft string) Decision {
	preApproved := slices.ContainsFunc(v.data.PreApproved, forID(id))
	switch {
	case request == RequestRemove && preApproved:
		return Decision{Command: Command{Kind: KindUnapprove}, Text: "is no longer approved in advance."}
	case request == RequestRemove, request == RequestLeave:
		return unknownMachine(id).decision()
	case key == nil && preApproved && request == RequestMakeLearner:
		return Decision{Text: "is already approved in advance."}
	case key == nil:
		return refuse("Use ID@KEY. To see both, run on that machine: pace-node --print-identity",
			"%s is unknown, and approving it in advance needs its key", id).decision()
	}

	c := Command{Kind: KindPreApprove, Key: *key}
	if request == RequestMakeLearner {
		return Decision{Command: c, Text: "is approved in advance. It joins as soon as it asks."}
	}
	c.Promote = true
	c.Endpoints.Raft = raft
	return Decision{Command: c, Text: "is approved in advance. It becomes a voter as soon as it joins."}
}

// decideRemoval decides how m goes. voluntary means that m itself asks to leave, so its key is not revoked.
// A learner goes at once. Any other member must lose its vote first.
func (v *View) decideRemoval(m *Member, voluntary bool) Decision {
	demote := Command{Kind: KindSetRole, Role: RoleLeaving, Voluntary: voluntary}

	// If m is already on its way out, a second request changes nothing. So m cannot escape the revocation of its key
	// by asking to leave. The exception: m has asked to leave, and an operator now removes m, which revokes its key.
	addsRevocation := m.Voluntary && !voluntary
	changesNothing := m.Role == RoleLeaving && !addsRevocation

	switch {
	case m.Role == RoleLearner && voluntary:
		return Decision{Command: Command{Kind: KindLeave}, Text: "has left. Its key is not revoked."}
	case m.Role == RoleLearner:
		text := "is removed, and its key is revoked: " + m.Key.String()
		return Decision{Command: Command{Kind: KindRemove, Lasting: v.namedBySecrets(m.ID)}, Text: text}
	case changesNothing: // There is no command to commit, but the leader still waits for the removal.
		return Decision{Do: DoDemoteAndRemove, Text: "is already being removed."}
	case voluntary:
		return Decision{Do: DoDemoteAndRemove, Command: demote, Text: "is being demoted, and will then leave."}
	default:
		return Decision{Do: DoDemoteAndRemove, Command: demote, Text: "is being demoted, and will then be removed."}
	}
}

func decideRole(m *Member, promote bool, raft string) Decision {
	// A member has two endpoints: Fleet for requests, and Raft for other voters. move changes Raft if the operator gave
	// a new one, and otherwise stays empty. If both endpoints had the same host, Fleet moves to the new host too.
	var move Command
	if raft != "" && raft != m.Endpoints.Raft {
		move.Kind = KindMoveEndpoint
		move.Endpoints.Raft = raft
		if sharesHost(m.Endpoints) {
			colonAndPort := strings.TrimPrefix(m.Endpoints.Fleet, hostOf(m.Endpoints.Fleet))
			move.Endpoints.Fleet = hostOf(raft) + colonAndPort
		}
	}

	switch {
	case !promote && m.Role == RoleLearner:
		return Decision{Text: "is already a learner."}
	case !promote:
		c := Command{Kind: KindSetRole, Role: RoleLearner}
		return Decision{Do: DoDemote, Command: c, Text: "becomes a learner."}
	case m.Role == RoleLearner:
		c := Command{Kind: KindSetRole, Role: RoleVoterPending, Endpoints: move.Endpoints}
		return Decision{Command: c, Text: "becomes a voter once it has caught up."}
	case m.Role == RoleVoterPending:
		return Decision{Command: move, Text: "is being promoted."}
	}
	return Decision{Command: move, Text: "is a voter, and its address is up to date."}
}
