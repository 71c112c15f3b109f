package scenarios

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/test/sim"
)

// checker knows what operators did, and checks these rules:
//
//   - Nobody joins without an approval, and nobody leaves without a command.
//   - A change that was confirmed to an operator is never lost.
//   - Machines at the same recovery and revision have the same state.
//   - A term has at most one leader.
//   - A machine's provisioning history is never lost.
type checker struct {
	err error // the first broken rule

	approved    map[membership]bool
	leaving     map[membership]bool
	removed     map[membership]position // until it is approved again
	autoApprove map[string][]period     // by the leader's key
	digests     map[position][32]byte
	leaders     map[position]string // the revision field holds the term
	last        map[*sim.Machine]*fleet.View
	newest      map[position]*fleet.View // of each fleet and recovery; the revision field is 0
	home        map[identity.PublicKey]string
	poolKeys

	mu       sync.Mutex
	promises []*promise
}

type membership struct {
	fleetID string
	key     identity.PublicKey
}

type period struct{ from, to int64 }

type position struct {
	fleetID  string
	recovery string // its random id
	revision uint64
}

func positionOf(v *fleet.View) position { return position{v.FleetID(), v.Recovery().ID, v.Revision()} }

// startOf returns revision 0 of v's fleet and recovery.
func startOf(v *fleet.View) position { return position{v.FleetID(), v.Recovery().ID, 0} }

// shares reports whether v is from the same fleet and recovery as p.
func (p position) shares(v *fleet.View) bool {
	return v.FleetID() == p.fleetID && v.Recovery().ID == p.recovery
}

// reached reports whether v is at or after p.
func (p position) reached(v *fleet.View) bool { return p.shares(v) && v.Revision() >= p.revision }

// A promise is an approval or a revocation. It holds from its position on, once the leader has confirmed it.
type promise struct {
	position
	id                    string
	key                   identity.PublicKey
	revocation, confirmed bool
}

func newChecker() *checker {
	return &checker{
		approved:    map[membership]bool{},
		leaving:     map[membership]bool{},
		removed:     map[membership]position{},
		autoApprove: map[string][]period{},
		digests:     map[position][32]byte{},
		leaders:     map[position]string{},
		last:        map[*sim.Machine]*fleet.View{},
		newest:      map[position]*fleet.View{},
		home:        map[identity.PublicKey]string{},
		poolKeys:    newPoolKeys(),
	}
}

func (c *checker) require(ok bool, m *sim.Machine, problem string) {
	if !ok && c.err == nil {
		c.err = fmt.Errorf("%s: %s %s", time.Now().Format(time.TimeOnly), m.Name, problem)
	}
}

// approving records an approval. Call confirm when the leader has committed it.
func (c *checker) approving(leader, m *sim.Machine) (confirm func(revision uint64)) {
	member := membership{leader.FleetID(), m.Key()}
	c.approved[member] = true
	delete(c.removed, member)
	if leader.Lists(m)() {
		return func(uint64) {} // It may be on its way out.
	}
	return c.promise(leader, m, false)
}

// revoking is like approving, for a removal.
func (c *checker) revoking(leader, m *sim.Machine) (confirm func(revision uint64)) {
	return c.promise(leader, m, true)
}

func (c *checker) promise(leader, m *sim.Machine, revocation bool) func(uint64) {
	p := &promise{position: positionOf(leader.View()), id: m.ID(), key: m.Key(), revocation: revocation}
	c.promises = append(c.promises, p)
	return func(revision uint64) {
		c.mu.Lock()
		defer c.mu.Unlock()
		p.revision, p.confirmed = revision, true
	}
}

// autoApproving records that auto-approve is turned on. The command itself may take up to 40 seconds.
func (c *checker) autoApproving(leader *sim.Machine, d time.Duration) {
	key, now := leader.Key().String(), time.Now()
	c.autoApprove[key] = append(c.autoApprove[key], period{now.Unix(), now.Add(d + 40*time.Second).Unix()})
}

// mayLeave records a command, given on one machine, that may take m out of that machine's fleet.
func (c *checker) mayLeave(on, m *sim.Machine) {
	// A machine that a recovered fleet does not list has no state to name it.
	c.toldToLeave[m.Key()] = true
	c.mayDrop(membership{on.API().Manager.Status().FleetID, m.Key()})
}

// mayRemove records a removal. It names only the id, so in a pool it may hit any disk with that id.
func (c *checker) mayRemove(fleetID, id string, key identity.PublicKey) {
	c.mayDrop(membership{fleetID, key})
	for member, invitedID := range c.invited {
		if invitedID == id {
			c.mayDrop(member)
		}
	}
}

func (c *checker) mayDrop(member membership) {
	c.leaving[member] = true
	c.promises = slices.DeleteFunc(c.promises, func(p *promise) bool {
		return p.fleetID == member.fleetID && p.key == member.key && !p.revocation
	})
}

// recovered lets a recovery inherit the promises that its source had reached. All later ones are lost.
func (c *checker) recovered(source, result *fleet.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range slices.Clone(c.promises) {
		_, replaced := result.Revoked(p.key) // as the voter of a backup is
		if p.confirmed && p.reached(source) && (p.revocation || !replaced) {
			inherited := *p
			inherited.position = positionOf(result)
			c.promises = append(c.promises, &inherited)
		}
	}
}

// wasDropped reports whether the newest state of m's fleet lacks m. That fleet may have ended since.
func (c *checker) wasDropped(m *sim.Machine) bool {
	newest := c.newest[startOf(m.View())]
	return newest != nil && !newest.IsMember(m.ID(), m.Key())
}

func (c *checker) check(machines []*sim.Machine) {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range machines {
		v, previous := m.View(), c.last[m]
		if v == previous || v.Len() == 0 {
			continue
		}
		c.last[m] = v
		c.notePoolKeys(m, v)
		if newest := c.newest[startOf(v)]; newest == nil || v.Revision() > newest.Revision() {
			c.newest[startOf(v)] = v
		}
		c.checkConsensus(m, v)
		c.checkMembers(m, v)
		c.checkPromises(m, v)
		if previous != nil && positionOf(previous).reached(v) {
			c.checkChange(m, previous, v)
		}
	}
}

func (c *checker) checkConsensus(m *sim.Machine, v *fleet.View) {
	at := positionOf(v)
	c.digests[at] = cmp.Or(c.digests[at], v.Digest())
	c.require(c.digests[at] == v.Digest(), m, "has a different state at the same revision")

	if m.Leads() && v.Len() > 1 {
		at.revision = uint64(m.Metric("pace_consensus_term"))
		c.leaders[at] = cmp.Or(c.leaders[at], m.Name)
		c.require(c.leaders[at] == m.Name, m, "leads in the term of "+c.leaders[at])
	}
}

func (c *checker) checkMembers(m *sim.Machine, v *fleet.View) {
	if home := c.home[m.Key()]; home != "" && home != v.FleetID() {
		mayLeave := c.leaving[membership{home, m.Key()}] || c.replaced[m.Key()]
		c.require(mayLeave, m, "left its fleet without a command")
	}
	if v.Len() > 1 {
		c.home[m.Key()] = v.FleetID()
	} else {
		c.approved[membership{v.FleetID(), m.Key()}] = true // the founder
		delete(c.home, m.Key())
	}

	for entry := range v.Members() {
		member := membership{v.FleetID(), entry.Key}
		byOperator := c.approved[member] && !c.removed[member].reached(v)
		automatic := entry.Auto && slices.ContainsFunc(c.autoApprove[entry.ApprovedBy], func(p period) bool {
			return p.from <= entry.ApprovedAt && entry.ApprovedAt <= p.to
		})
		byInvite := c.invited[member] == entry.ID
		c.require(byOperator || automatic || byInvite, m, "lists "+entry.Name+" without an approval")
	}
}

func (c *checker) checkPromises(m *sim.Machine, v *fleet.View) {
	for _, p := range c.promises {
		if !p.confirmed || !p.reached(v) {
			continue
		}
		_, revoked := v.Revoked(p.key)
		_, preApproved := v.PreApproval(p.id, p.key)
		hasLostEntry := c.replaced[p.key] || v.HasOtherKey(p.id, p.key) // to another disk of its pool
		if p.revocation {
			c.require(revoked, m, "lost the revocation of "+p.id)
		} else if m.Leads() && !hasLostEntry { // Learners do not get pre-approvals.
			c.require(preApproved || v.IsMember(p.id, p.key), m, "lost the approval of "+p.id)
		}
	}
}

func (c *checker) checkChange(m *sim.Machine, previous, v *fleet.View) {
	if !m.Leads() {
		return
	}
	for was := range previous.Members() {
		member := membership{v.FleetID(), was.Key}
		if now, ok := v.ByKey(was.Key); !ok {
			c.require(c.leaving[member] || c.replaced[was.Key], m, "dropped "+was.Name+" without a command")
			c.removed[member] = positionOf(v)
		} else if now.ApprovedAt == was.ApprovedAt {
			// An operator's command may overwrite the newest outcome.
			kept := len(now.Provision.Outcomes) >= len(was.Provision.Outcomes)-1
			c.require(kept, m, "lost the provisioning history of "+was.Name)
		}
	}
}

// checkLeaders checks that each leader has reached all confirmed changes of its fleet.
func (c *checker) checkLeaders(machines []*sim.Machine) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range machines {
		for _, p := range c.promises {
			if p.confirmed && m.Leads() && p.shares(m.View()) {
				c.require(p.reached(m.View()), m, "is behind a confirmed change")
			}
		}
	}
}

// A checker that reports nothing would let every scenario pass.
func TestCheckerNoticesWhatItWasNotTold(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b := s.Founder(), s.Start()
		notApproved, notRemoved, notRevoked := newChecker(), newChecker(), newChecker()
		checkAll := func() {
			for _, c := range []*checker{notApproved, notRemoved, notRevoked} {
				c.check(s.Machines)
			}
		}
		checkAll()
		notRemoved.approving(a, b)
		notRevoked.approving(a, b)
		notRevoked.revoking(a, b)(0)
		a.Enroll(b)
		checkAll()
		s.Must(notRemoved.err)
		s.Must(b.Leave())
		checkAll()

		s.Contains(fmt.Sprint(notApproved.err), "without an approval")
		s.Contains(fmt.Sprint(notRemoved.err), "without a command")
		s.Contains(fmt.Sprint(notRevoked.err), "lost the revocation")
	})
}
