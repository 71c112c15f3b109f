package fleet

import (
	"cmp"
	"slices"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Each function below carries out one kind of command. It returns a refusal before it has changed anything that shows,
// and what it does to the shared part (roster, revocations, settings, epoch) depends on nothing else, since learners
// hold nothing else.

func applyEmpty(*change) *refusal { return nil }

func applyFound(ch *change) *refusal {
	c, v := ch.cmd, ch.next
	if v.cluster != "" {
		return refuse("No action is needed.", "the fleet already exists")
	}
	if c.Cluster == "" || len(c.Cluster) > wire.MaxID || !wire.ValidText(c.Cluster) {
		return refuse("A fleet id has 32 hex digits.", "the fleet id %q is not valid", clip(c.Cluster))
	}
	m, r := ch.described()
	if r != nil {
		return r
	}
	m.Role, m.Arrived, m.AdmittedBy = RoleVoter, true, c.By
	v.cluster, v.created = c.Cluster, c.Created
	ch.put(m)
	ch.audit("found", m.ID, "")
	return nil
}

// described reads the machine that a founding or an admission describes.
func (ch *change) described() (Member, *refusal) {
	c := ch.cmd
	r := checkID(c.ID)
	if r == nil {
		r = checkKey(c.Key)
	}
	var e wire.Endpoints
	if c.Endpoints != nil {
		e = *c.Endpoints
	}
	if r == nil {
		r = checkDescription(c.Name, c.Labels, c.Platform, c.Version, c.Format, e)
	}
	if r != nil {
		return Member{}, r
	}
	return Member{ID: c.ID, Key: *c.Key, Name: c.Name, Labels: c.Labels, Platform: c.Platform, Version: c.Version, Format: c.Format,
		Endpoints: e, Admitted: c.At, AdmittedBy: c.By, Auto: c.Auto}, nil
}

func checkID(id string) *refusal {
	if !wire.ValidID(id) {
		return refuse("An id has 1 to 64 letters, digits, dots, underscores or hyphens.", "the id %q is not valid",
			clip(id))
	}
	return nil
}

func checkKey(key *identity.PublicKey) *refusal {
	if key == nil || key.Check() != nil {
		return refuse("To see a machine's key, run on that machine: pacectl key", "the key is missing or invalid")
	}
	return nil
}

func (ch *change) known(id string) (*record, *refusal) {
	if m := ch.member(id); m != nil {
		return m, nil
	}
	if r := checkID(id); r != nil {
		return nil, r
	}
	return nil, refuse("To list the machines, run: pacectl machines", "there is no machine %s", id)
}

// freeKey judges a key that is to become a member's.
func (ch *change) freeKey(id string, key identity.PublicKey) *refusal {
	if rev, ok := ch.next.Revoked(key); ok {
		return refuse("To join again, stop that machine's node and run there: pace-node --reset-identity",
			"the key %s was revoked at revision %d and cannot join again", key, rev)
	}
	if m, ok := ch.next.ByKey(key); ok && m.ID != id {
		return refuse("Each machine needs its own key. On the clone, run: pace-node --reset-identity",
			"the key %s belongs to %s", key, ch.next.NameOf(m.ID))
	}
	return nil
}

func applyAdmit(ch *change) *refusal {
	m, r := ch.described()
	if r == nil {
		r = ch.closed()
	}
	if r == nil {
		r = ch.freeKey(m.ID, m.Key)
	}
	if r != nil {
		return r
	}
	if m.reads() < ch.next.FormatInUse() {
		return refuse("Upgrade that machine first.", "the machine reads format %d, this fleet uses %d", m.reads(),
			ch.next.FormatInUse())
	}
	m.Role = RoleLearner
	if ch.cmd.Seat {
		m.Role = RoleVoterPending
	}
	if old := ch.member(m.ID); old != nil {
		switch {
		case old.Key == m.Key: // asked twice: it is a member already
			ch.dropPreApprovals(m.ID, &m.Key)
			return nil
		case old.Role != RoleLearner:
			return refuse("Remove the old machine first: pacectl remove "+ch.next.NameOf(m.ID),
				"the id %s belongs to a %s with another key", m.ID, old.Role)
		case m.Auto:
			return refuse("Compare the keys and approve it yourself: pacectl approve",
				"the id %s belongs to a machine with another key", m.ID)
		}
		// An operator compared the new key: the machine was set up again.
		if r := ch.revoke(old.Key); r != nil {
			return r
		}
	} else if len(ch.next.members) >= MaxMembers {
		return refuse("Remove machines that are gone. To find them, run: pacectl machines --offline-for=30d",
			"the fleet has reached its limit of %d machines", MaxMembers)
	}
	ch.put(m)
	ch.dropPreApprovals(m.ID, &m.Key)
	ch.establish()
	what := "approve"
	if m.Auto {
		what = "approve-auto"
	}
	ch.audit(what, m.ID, m.Name)
	return nil
}

func applyPreApprove(ch *change) *refusal {
	if r := ch.preApprove(""); r != nil {
		return r
	}
	ch.audit("pre-approve", ch.cmd.ID, ch.cmd.Key.String())
	return nil
}

// preApprove records the command's machine as approved. invite is the id of the invite that it used, or empty.
func (ch *change) preApprove(invite string) *refusal {
	c, v := ch.cmd, ch.next
	r := checkID(c.ID)
	if r == nil {
		r = checkKey(c.Key)
	}
	if r == nil {
		r = ch.closed()
	}
	if r == nil {
		r = ch.freeKey(c.ID, *c.Key)
	}
	if r != nil {
		return r
	}
	if ch.member(c.ID) != nil {
		return refuse("For details, run: pacectl show "+ch.next.NameOf(c.ID), "%s is already a member",
			ch.next.NameOf(c.ID))
	}
	p := PreApproval{ID: c.ID, Key: *c.Key, Seat: c.Seat, By: c.By, At: c.At, Invite: invite}
	if c.Endpoints != nil {
		if r := checkEndpoints(*c.Endpoints); r != nil {
			return r
		}
		p.Raft = c.Endpoints.Raft
	}
	at, found := slices.BinarySearchFunc(v.pre, p, comparePre)
	if !found && len(v.pre) >= MaxPreApproved {
		return refuse("Wait for them to join, or withdraw some: pace-node --cluster-forget=ID",
			"%d machines are approved in advance, which is the limit", len(v.pre))
	}
	v.pre = slices.Clone(v.pre)
	if found {
		v.pre[at] = p
	} else {
		v.pre = slices.Insert(v.pre, at, p)
	}
	ch.changed |= ChangedPreApproved
	ch.establish()
	return nil
}

func applyUnapprove(ch *change) *refusal {
	if !ch.dropPreApprovals(ch.cmd.ID, nil) {
		return refuse("To see the join requests, run: pacectl approve --list",
			"no machine with the id %q is approved in advance", clip(ch.cmd.ID))
	}
	ch.audit("withdraw-pre-approval", ch.cmd.ID, "")
	return nil
}

func applyForget(ch *change) *refusal {
	m, r := ch.known(ch.cmd.ID)
	if r != nil {
		return r
	}
	if r := ch.byRule(VerbForget, m); r != nil {
		return r
	}
	if r := ch.revoke(m.Key); r != nil {
		return r
	}
	ch.remove(m.ID)
	ch.audit("forget", m.ID, m.Name)
	return nil
}

func applyLeave(ch *change) *refusal {
	m, r := ch.known(ch.cmd.ID)
	if r != nil {
		return r
	}
	if r := ch.byRule(VerbLeave, m); r != nil {
		return r
	}
	ch.remove(m.ID)
	ch.audit("leave", m.ID, m.Name)
	return nil
}

// byRule asks the membership rules again at the moment that counts: between the verb and its entry the roster may have
// changed. A removal is carried out only where the rule says remove.
func (ch *change) byRule(verb MembershipVerb, m *record) *refusal {
	rule := lookupRule(verb, ch.next.subject(m.ID), KeyNone)
	if rule.Do == DoRemoveAndRevoke || rule.Do == DoRemove {
		return nil
	}
	if rule.Do == DoLeaveVotersFirst {
		return refuse("To demote and remove it, run: pacectl remove "+ch.next.NameOf(m.ID), "%s is still a voter",
			ch.next.NameOf(m.ID))
	}
	return rule.refusal(ch.next, m.ID)
}

func applySet(ch *change) *refusal {
	c, v := ch.cmd, ch.next
	row := lookupSetting(c.Name)
	if row == nil {
		return unknownSetting(c.Name)
	}
	value, r := row.normal(c.Value)
	if r != nil {
		return r
	}
	at, found := slices.BinarySearchFunc(v.settings, c.Name, compareSetting)
	switch {
	case value == "" && found:
		v.settings = slices.Delete(slices.Clone(v.settings), at, at+1)
	case value == "":
	case found:
		v.settings = slices.Clone(v.settings)
		v.settings[at].Value = value
	default:
		v.settings = slices.Insert(slices.Clone(v.settings), at, settingValue{c.Name, value})
	}
	ch.changed |= ChangedSettings
	ch.establish()
	ch.audit("set", "", c.Name+"="+value)
	return nil
}

func applyAnnounce(ch *change) *refusal {
	c := ch.cmd
	old, r := ch.known(c.ID)
	if r != nil {
		return r
	}
	var e wire.Endpoints
	if c.Endpoints != nil {
		e = *c.Endpoints
	}
	if r := checkDescription(c.Name, c.Labels, c.Platform, c.Version, c.Format, e); r != nil {
		return r
	}
	m := old.Member
	m.Name, m.Labels, m.Platform, m.Version, m.Format, m.Arrived = c.Name, c.Labels, c.Platform, c.Version, c.Format, true
	m.Endpoints = movedByItself(&m, e)
	ch.put(m)
	return nil
}

func applyProvision(ch *change) *refusal {
	c := ch.cmd
	old, r := ch.known(c.ID)
	if r != nil {
		return r
	}
	if c.Provision == nil {
		return refuse("Please report this bug.", "the update of %s holds no record", c.ID)
	}
	p := *c.Provision
	if r := checkProvision(&p); r != nil {
		return r
	}
	m := old.Member
	m.Provision = p
	ch.put(m)
	ch.changed |= ChangedProvision
	return nil
}

func applyEstablished(ch *change) *refusal {
	if r := checkTexts(textBound{"reason", ch.cmd.Why, MaxDetail}); r != nil {
		return r
	}
	ch.establish()
	ch.audit("established", "", ch.cmd.Why)
	return nil
}

func applySetRole(ch *change) *refusal {
	c := ch.cmd
	old, r := ch.known(c.ID)
	if r != nil {
		return r
	}
	if old.Role == c.Role && old.OwnWish == c.OwnWish {
		return nil
	}
	if old.Role != c.Role && !roleMove(old.Role, c.Role) {
		return refuse("For details, run: pacectl show "+ch.next.NameOf(c.ID), "a %s cannot become a %q", old.Role,
			clip(string(c.Role)))
	}
	if old.Role == RoleVoter && ch.next.CountRole(RoleVoter) == 1 {
		return refuse(ch.next.PromoteHint(), "%s is the only voter", ch.next.NameOf(c.ID))
	}
	m := old.Member
	m.Role, m.OwnWish = c.Role, c.OwnWish && c.Role == RoleLeaving
	if c.Endpoints != nil {
		if r := checkEndpoints(*c.Endpoints); r != nil {
			return r
		}
		m.Endpoints.FC, m.Endpoints.Raft = cmp.Or(c.Endpoints.FC, m.Endpoints.FC), cmp.Or(c.Endpoints.Raft, m.Endpoints.Raft)
	}
	ch.put(m)
	ch.audit("role", m.ID, string(old.Role)+" → "+string(m.Role))
	return nil
}

func applyMoveEndpoint(ch *change) *refusal {
	c := ch.cmd
	old, r := ch.known(c.ID)
	if r != nil {
		return r
	}
	if c.Endpoints == nil || *c.Endpoints == (wire.Endpoints{}) {
		return refuse("Write it as HOST:PORT.", "the move of %s names no endpoint", c.ID)
	}
	if r := checkEndpoints(*c.Endpoints); r != nil {
		return r
	}
	m := old.Member
	if c.Endpoints.FC != "" {
		m.Endpoints.FC = c.Endpoints.FC
	}
	if c.Endpoints.Raft != "" {
		m.Endpoints.Raft = c.Endpoints.Raft
	}
	ch.put(m)
	ch.audit("move", m.ID, m.Endpoints.FC+" "+m.Endpoints.Raft)
	return nil
}

func applyRekey(ch *change) *refusal {
	c := ch.cmd
	old, r := ch.known(c.ID)
	if r == nil {
		r = checkKey(c.Key)
	}
	if r != nil || old.Key == *c.Key {
		return r
	}
	if r := ch.freeKey(c.ID, *c.Key); r != nil {
		return r
	}
	switch {
	case old.Role == RoleVoter && ch.next.CountRole(RoleVoter) == 1:
		return refuse(ch.next.PromoteHint(), "%s is the only voter", ch.next.NameOf(c.ID))
	case old.Role == RoleLeaving:
		return refuse(hintWait, "%s is being removed", ch.next.NameOf(c.ID))
	}
	if r := ch.revoke(old.Key); r != nil {
		return r
	}
	m := old.Member
	// Whoever comes under the new key comes with an empty log, and a vote that has forgotten what it voted elects a second
	// leader: it votes again once it has been promoted again.
	m.Role = RoleLearner
	m.Key, m.Admitted, m.AdmittedBy, m.Arrived = *c.Key, c.At, c.By, false
	ch.put(m)
	ch.dropPreApprovals(m.ID, nil)
	ch.audit("re-key", m.ID, m.Key.String())
	return nil
}

func applyRecover(ch *change) *refusal {
	c, v := ch.cmd, ch.next
	if _, r := ch.known(c.ID); r != nil {
		return r
	}
	v.invites = nil // An old backup must not bring back a revoked or used invite.
	ch.dropEndedApprovals()
	v.epoch++
	v.dissolving = nil // who recovers a fleet means it to stay
	ch.changed |= ChangedEpoch
	for _, old := range v.members { // the slice of before: put clones it
		role := RoleLearner
		if old.ID == c.ID {
			role = RoleVoter
		}
		if old.Role != role {
			m := old.Member
			m.Role = role
			ch.put(m)
		}
	}
	ch.audit("recover", c.ID, "")
	return nil
}

func applyAudit(ch *change) *refusal {
	c := ch.cmd
	if c.What == "" {
		return refuse("Please report this bug.", "the audit entry names no action")
	}
	if r := checkTexts(textBound{"act", c.What, MaxStage}, textBound{"subject", c.ID, wire.MaxID}, textBound{"detail", c.Why, MaxDetail}); r != nil {
		return r
	}
	ch.audit(c.What, c.ID, c.Why)
	return nil
}
