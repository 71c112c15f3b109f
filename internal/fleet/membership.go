package fleet

import (
	"cmp"
	"slices"
	"strings"

	"pace-node/internal/format/wire"
)

// This file has the commands that change or remove a member.
// A member has two endpoints, each a HOST:PORT. At Endpoints.Fleet, the member takes requests.
// At Endpoints.Raft, the consensus endpoint, a voter takes raft's connections from the other voters.

// Announce records a member's description of itself.
func Announce(id string, a wire.Announce) Command {
	return Command{
		Kind: KindAnnounce, ID: id, Name: a.Name,
		Platform: a.Platform, Version: a.Version, Format: a.Format, Endpoints: a.Endpoints, Details: a.Details,
		Distribution: fit(a.Distribution, maxWord),
	}
}

func applyAnnounce(_ *change, c *Command, m *Member) *refusal {
	details, ok := decodeDetails(string(c.Details))
	if !ok {
		return refuse(hintBug, "the machine's details are invalid, or longer than %d bytes", maxDetailsBytes)
	}

	m.Details = details
	m.Name = c.Name
	m.Awaited = false // The machine has now connected since its approval.
	m.Platform = c.Platform
	m.Distribution = c.Distribution
	m.Version = c.Version
	m.Format = c.Format

	// A learner may announce any endpoints. A voter's announcement replaces the stored endpoints only if Fleet and Raft
	// share a host, both in the stored pair and in the announced pair. So an announcement cannot point raft at another
	// machine, or undo an operator's choice.
	//
	// For example, alder moves both endpoints from 192.0.2.1 to 192.0.2.9, and the fleet stores that. But if an
	// operator has put only alder's Raft on 10.0.0.1, the fleet keeps the stored endpoints.
	switch {
	case m.Role == RoleLearner:
		m.Endpoints = wire.Endpoints{Fleet: cmp.Or(c.Endpoints.Fleet, m.Endpoints.Fleet), Raft: c.Endpoints.Raft}
	case m.Endpoints == wire.Endpoints{}: // No endpoint is known yet.
		m.Endpoints = c.Endpoints
	case sharesHost(m.Endpoints) && sharesHost(c.Endpoints):
		m.Endpoints = c.Endpoints
	case sharesHost(c.Endpoints) && c.Endpoints.Raft == m.Endpoints.Raft:
		// The member moved to another host, and its promotion stored the new Raft. Only Fleet still has the old host.
		m.Endpoints.Fleet = c.Endpoints.Fleet
	}
	return cmp.Or(m.check(), checkEndpoints(c.Endpoints))
}

func hostOf(endpoint string) string { return endpoint[:max(0, strings.LastIndexByte(endpoint, ':'))] }

// sharesHost reports whether both endpoints have the same host.
func sharesHost(e wire.Endpoints) bool { return e.Fleet != "" && hostOf(e.Fleet) == hostOf(e.Raft) }

func applyMoveEndpoint(ch *change, c *Command, m *Member) *refusal {
	m.move(c.Endpoints)
	ch.audit("move", m.ID, m.Endpoints.Fleet+" "+m.Endpoints.Raft)
	return checkEndpoints(m.Endpoints)
}

// move changes each endpoint that is given.
func (m *Member) move(to wire.Endpoints) {
	m.Endpoints = wire.Endpoints{Fleet: cmp.Or(to.Fleet, m.Endpoints.Fleet), Raft: cmp.Or(to.Raft, m.Endpoints.Raft)}
}

// SetRole changes a member's role.
func SetRole(id string, role Role, by string, at int64) Command {
	return Command{Kind: KindSetRole, ID: id, Role: role, By: by, At: at}
}

// nextRoles lists the allowed changes of role. A leaving member never comes back.
var nextRoles = map[Role][]Role{
	RoleLearner:      {RoleVoterPending, RoleVoter},
	RoleVoterPending: {RoleLearner, RoleVoter, RoleLeaving},
	RoleVoter:        {RoleLearner, RoleLeaving},
}

func applySetRole(ch *change, c *Command, m *Member) *refusal {
	// Voluntary means that a member leaves at its own request, and keeps its key valid. It can change while the role
	// stays the same: birch asks to leave, and an operator then removes birch, which must revoke the key.
	if m.Role == c.Role && m.Voluntary == c.Voluntary {
		return nil
	}
	if m.Role != c.Role && !slices.Contains(nextRoles[m.Role], c.Role) {
		return refuse("For details, run: pacectl show "+ch.NameOf(m.ID),
			"a %s cannot become a %q", m.Role, clip(string(c.Role)))
	}
	if r := cmp.Or(ch.checkNotOnlyVoter(m), checkEndpoints(c.Endpoints)); r != nil {
		return r
	}

	if m.Role == RoleVoter && c.Role == RoleLearner {
		// If m has a running attempt, count it as failed. The attempt may have cut m off from the network, so its push,
		// secret or label must not go on to the next machine.
		ch.abandonAttempt(*m)
	}
	ch.auditMachines("role", "", string(m.Role+" → "+c.Role), AuditMachine{ID: m.ID})
	m.WasVoter = m.WasVoter || (m.Role != RoleLearner && c.Role == RoleLearner)
	m.Role = c.Role
	m.Voluntary = c.Voluntary && c.Role == RoleLeaving
	m.move(c.Endpoints)
	return nil
}

// Remove removes a member and revokes its key.
func Remove(id, by string, at int64) Command {
	return Command{Kind: KindRemove, ID: id, By: by, At: at}
}

// Leave removes a member at its own request. Its key stays valid.
func Leave(id, by string, at int64) Command { return Command{Kind: KindLeave, ID: id, By: by, At: at} }

// MaxRemoved limits the ids of RemoveLearners.
const MaxRemoved = 256

// RemoveLearners removes several learners, and revokes their keys. v must be a voter's view.
func (v *View) RemoveLearners(ids []string, by string, at int64) Command {
	return Command{Kind: KindRemove, Machines: ids, Lasting: v.namedBySecrets(ids...), By: by, At: at}
}

func applyRemove(ch *change, c *Command) *refusal {
	ids := slices.Compact(slices.Sorted(slices.Values(c.Machines)))
	if len(ids) == 0 {
		ids = []string{c.ID}
	}
	if len(ids) > MaxRemoved {
		return refuse(hintBug, "one command removes at most %d machines", MaxRemoved)
	}

	var members []Member
	for _, id := range ids {
		member, ok := ch.Member(id)
		if !ok {
			return unknownMachine(id)
		}
		if member.Role == RoleVoter || member.Role == RoleVoterPending {
			// Always refuse. The only voter cannot be demoted, so it gets a refusal with other advice.
			name := ch.NameOf(id)
			return cmp.Or(ch.checkNotOnlyVoter(&member),
				refuse("To demote and remove it, run: pacectl remove "+name, "%s is still a voter", name))
		}
		members = append(members, member)
	}

	ch.dropMembers(c.Kind, members...)
	if c.Kind == KindRemove {
		ch.revoke(members...)
	}
	return nil
}

// dropMembers deletes members, and logs that as a command of this kind.
func (ch *change) dropMembers(kind Kind, members ...Member) {
	var ids []string
	var logged []AuditMachine
	for _, member := range members {
		ch.abandonAttempt(member)
		ch.members.delete(ch.members.get(member.ID))
		ids = append(ids, member.ID)
		logged = append(logged, AuditMachine{ID: member.ID, Name: member.Name})
	}

	ch.dropObsoleteChanges(ids...) // Drop the signed label changes that only these members still needed.
	ch.result.Changed |= ChangedMembers
	ch.auditMachines(string(kind), "", "", logged...)
}

// unknownMachine returns the refusal for an id that no member has. If the id is malformed, the refusal says that.
func unknownMachine(id string) *refusal {
	return cmp.Or(checkID(id), refuse(hintMachines, "there is no machine %s", id))
}

func (v *View) checkNotLeaving(m *Member) *refusal {
	if m.Role != RoleLeaving {
		return nil
	}
	return refuse("Wait until it is removed. To check, run: pacectl machines", "%s is being removed", v.NameOf(m.ID))
}

func (v *View) checkNotOnlyVoter(m *Member) *refusal {
	if m.Role != RoleVoter || v.CountRole(RoleVoter) > 1 {
		return nil
	}
	return refuse(PromoteHint, "%s is the only voter, and a fleet needs one", v.NameOf(m.ID))
}

// PromoteHint tells how to replace the only voter. It suggests no machine, because any learner may be hostile.
const PromoteHint = "First make a machine that you trust a voter: pacectl promote MACHINE"
