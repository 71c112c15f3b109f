package planner

import "pace-node/internal/fleet"

// This file counts how many machines are busy, so that the others keep their service up.

// pool counts the machines of one push. So a slow push for staging never delays one for production.
// Half of a group's pool may be busy, and so may half of a tier's pool. The batch limits the pool of allGroups.
type pool struct {
	online int // not counted for allGroups
	busy   int // they apply, or are about to
	ahead  int // they download for a later wave; counted only for allGroups

	// whole is the pool of the same group or tier for allPushes. Renewals count there, whichever push they run.
	// Otherwise one of two web servers could renew with #1 while the other applies #2.
	whole      *pool
	hasRenewal bool // a busy machine only renews; set only in a pool for allPushes
}

type poolKey struct {
	group string
	push  int
}

// stagePool names the machines of one stage that apply one push.
type stagePool struct{ push, order, stage int }

// tierKey names the machines of one push whose groups differ only by labels such as web=yes.
// Two web servers are in two groups if one of them also has cache=yes. They must still not restart together.
type tierKey struct {
	platform, distribution, role, env string
	push                              int
}

const (
	allGroups = "all" // No group has this name.
	allPushes = -1    // No push has this number.
)

func (g *gate) pool(group string, push int) *pool {
	found := entry(g.pools, poolKey{group, push})
	if found.whole == nil {
		found.whole = entry(g.pools, poolKey{group, allPushes})
	}
	return found
}

func (g *gate) tier(m *fleet.Member, push int) *pool {
	key := tierKey{m.Platform, m.Distribution, m.Labels[fleet.RoleLabel], m.Labels[fleet.EnvLabel], push}
	found := entry(g.tiers, key)
	if found.whole == nil {
		key.push = allPushes
		found.whole = entry(g.tiers, key)
	}
	return found
}

func (p *pool) addOnline() {
	p.online++
	p.whole.online++
}

func (p *pool) addBusy(m *machine) {
	p.busy++
	p.whole.busy++
	p.whole.hasRenewal = p.whole.hasRenewal || m.countsAsRenewal()
}

// countsAsRenewal is false for a renewal with rejected files, because that takes no place from the rollback.
func (m *machine) countsAsRenewal() bool { return m.onlyRenews() && !m.runsRejectedFiles() }

func (p *pool) isHalfBusy() bool { return p.busy >= max(p.online/2, 1) }

// isFullFor reports whether m must wait for a busy machine to finish.
// With a change, a voter needs no limit of its own: it follows the learners, and the other voters wait for it.
func (p *pool) isFullFor(m *machine) bool {
	involvesRenewal := p.whole.hasRenewal || m.onlyRenews()
	return (m.isLearner() && p.isHalfBusy()) || (involvesRenewal && p.whole.isHalfBusy())
}

// isGroupFull reports whether m's group or tier has no room for m's next attempt.
func (g *gate) isGroupFull(m *machine) bool {
	push := m.poolPush()
	return g.pool(m.group, push).isFullFor(m) || g.tier(m.Member, push).isFullFor(m)
}

// poolPush returns the push in whose pools m's attempt counts. For a renewal, that is the push for which m counts as
// online. Otherwise a large group would renew one machine at a time while its newest push is stuck.
func (m *machine) poolPush() int {
	if m.countsAsRenewal() && m.newest != nil {
		return m.newest.Number
	}
	return m.attempt.Push
}
