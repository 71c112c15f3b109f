package leader

// A new firewall rule usually spares open connections, so a fleet keeps working after a voter's port has closed.
// But no machine can then join or reconnect. So the leader has members open new connections to each voter.
//
// Voters test each other. An only voter must ask its learners, which may be on metered links. So it asks for one full
// test. That learner then watches the port with bare TCP connections, and answers only when one fails.

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/membership"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
	"pace-node/internal/util/slicesx"
)

const (
	// maxTesters is how many learners one test asks at most.
	maxTesters = 3
	// settleTime lets a learner that has just connected get the fleet's state.
	settleTime = 5 * time.Second
	// quickRetries is how many failed tests an only voter repeats after linkRetry, and not after linkPeriod.
	quickRetries = 20
	// learnerRest is the pause for a learner whose full tests would only repeat one answer.
	learnerRest = time.Hour
)

// unanswered is the pause after tests in which no learner has answered.
var unanswered = limit.Backoff{First: linkRetry, Max: 10 * time.Minute}

// portTest tests the ports of all voters. Only watchLinks uses it, from one goroutine.
type portTest struct {
	*Term

	// The remaining fields are for an only voter.
	watcher  string                    // the id of the learner that has reached it in the latest test
	silences int                       // the tests in a row in which no learner has answered
	failed   map[string]learnerFailure // by id
	proven   string                    // its announced endpoint, once a learner has reached that
}

// learnerFailure is the latest test in which a learner has not reached the announced endpoint.
type learnerFailure struct {
	at      time.Time
	forward netip.AddrPort // as in link
	repeats bool           // the test before has found the same forward
}

func newPortTest(t *Term) *portTest { return &portTest{Term: t, failed: map[string]learnerFailure{}} }

func hasOneVoter(status *membership.Status) bool { return status.Fleet.CountRole(fleet.RoleVoter) == 1 }

// awaitNextTest returns false once ctx has ended. failures counts the latest tests that have found a broken link.
func (p *portTest) awaitNextTest(ctx context.Context, failures int) bool {
	isOnlyVoter := hasOneVoter(p.manager.Status())
	switch {
	case !isOnlyVoter && failures == 0, isOnlyVoter && failures > quickRetries:
		return async.Sleep(ctx, linkPeriod)
	case failures > 0:
		return async.Sleep(ctx, linkRetry)
	case p.watcher != "":
		p.awaitWatcher(ctx)
	case p.silences > 0:
		p.whileUnchanged(ctx, func(ctx context.Context) { async.Sleep(ctx, unanswered.Delay(p.silences)) })
	}

	_, _ = p.manager.Wait(ctx, func(status *membership.Status) bool {
		return !hasOneVoter(status) || slices.ContainsFunc(p.manager.Hub.Sessions(), p.isWithMember)
	})
	if !hasOneVoter(p.manager.Status()) {
		return async.Sleep(ctx, linkPeriod)
	}
	return async.Sleep(ctx, settleTime)
}

func (p *portTest) isWithMember(s *transport.Session) bool { return p.manager.IsMember(s.Peer()) }

// awaitWatcher returns when the watcher no longer reaches this voter's port, or is gone.
func (p *portTest) awaitWatcher(ctx context.Context) {
	session, err := p.manager.Session(p.watcher)
	if err != nil {
		return
	}

	p.whileUnchanged(ctx, func(ctx context.Context) {
		_, err := api.WatchVoter.Call(ctx, api.Over(session), api.None{})
		if _, refused := errors.AsType[*wire.Error](err); refused {
			select {
			case <-time.After(learnerRest):
			case <-session.Done():
			case <-ctx.Done():
			}
		}
	})
}

// whileUnchanged calls wait with a context that ends when this only voter moves, or the fleet gets another voter.
func (p *portTest) whileUnchanged(ctx context.Context, wait func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	before, _ := p.manager.Status().Self()
	go func() {
		defer cancel()
		_, _ = p.manager.Wait(ctx, func(status *membership.Status) bool {
			self, _ := status.Self()
			return !hasOneVoter(status) || self.Endpoints != before.Endpoints
		})
	}()
	wait(ctx)
}

// run returns a link for each voter that no asked member reaches. isTested is false if no learner has answered.
func (p *portTest) run(ctx context.Context) (broken []link, isTested bool) {
	status := p.manager.Status()
	self, _ := status.Self()
	p.watcher = ""
	if status.Fleet.Len() == 1 {
		return nil, true
	}

	if hasOneVoter(status) {
		result := p.askLearners(ctx, self)
		broken = []link{result}
		isTested = p.watcher != "" || len(result.from) > 0
	} else {
		voters := append([]fleet.Member{self}, p.activeFollowers()...)
		broken = make([]link, len(voters))
		async.Parallel(voters, len(voters), func(i int, voter fleet.Member) {
			// Each voter starts with the next one, to share the work.
			broken[i] = p.askVoters(ctx, slices.Concat(voters[i+1:], voters[:i]), voter)
		})
		isTested = true
	}
	return slices.DeleteFunc(broken, func(l link) bool { return len(l.unreachable) == 0 }), isTested
}

// askVoters asks one tester after another, until each port of the voter has been reached.
func (p *portTest) askVoters(ctx context.Context, testers []fleet.Member, voter fleet.Member) link {
	result := link{to: voter, fromAll: true}
	var byAny api.ReachedPorts
	for _, tester := range testers {
		reached, err := p.askToTry(ctx, tester, api.VoterTrial{ID: voter.ID, Anew: true})
		if err != nil {
			continue
		}

		if reached.OnlyAt.IsValid() && p.manager.IsUnannouncedForward(ctx, voter, tester, reached.OnlyAt) {
			result.forward = reached.OnlyAt
		} else if reached.FleetPort {
			byAny.FleetPort = true
		}
		byAny.RaftPort = byAny.RaftPort || reached.RaftPort
		if byAny.FleetPort && byAny.RaftPort {
			return link{}
		}
		result.from = append(result.from, tester)
	}

	if byAny.FleetPort {
		result.forward = netip.AddrPort{}
	}
	if len(result.from) > 0 {
		result.unreachable = p.unreachable(ctx, voter, byAny)
	}
	return result
}

// askLearners asks one learner after another, until one reaches this only voter. That one becomes the watcher.
func (p *portTest) askLearners(ctx context.Context, self fleet.Member) link {
	result := link{to: self, fromAll: true}
	for _, learner := range p.chooseLearners() {
		failure := p.failed[learner.ID]
		if !failure.repeats || time.Since(failure.at) >= learnerRest {
			reached, err := p.askToTry(ctx, learner, api.VoterTrial{ID: self.ID, Anew: true})
			forward := p.forwardOf(ctx, self, learner, reached)
			if err == nil && reached.FleetPort && !forward.IsValid() {
				clear(p.failed)
				p.watcher = learner.ID
				p.silences = 0
				return link{}
			}

			repeats := forward.IsValid() && forward == failure.forward
			failure = learnerFailure{at: time.Now(), forward: forward, repeats: repeats}
			p.failed[learner.ID] = failure
			if err != nil {
				continue
			}
		}
		result.from = append(result.from, learner)
		result.forward = cmp.Or(result.forward, failure.forward)
	}

	p.silences++
	if len(result.from) > 0 {
		p.silences = 0
		result.unreachable = []string{display.Word(self.Endpoints.Fleet)} // No machine needs the consensus port.
	}
	return result
}

// forwardOf returns the port forward that a learner has needed, unless this voter's announced endpoint has worked too.
// The machines that reach that endpoint may be switched off for the night.
func (p *portTest) forwardOf(ctx context.Context, self, learner fleet.Member, reached api.ReachedPorts) netip.AddrPort {
	switch {
	case reached.FleetPort && !reached.OnlyAt.IsValid():
		p.proven = self.Endpoints.Fleet
	case reached.FleetPort && p.proven != self.Endpoints.Fleet && !p.hasOfflineNeighbor(self) &&
		p.manager.IsUnannouncedForward(ctx, self, learner, reached.OnlyAt):
		return reached.OnlyAt
	}
	return netip.AddrPort{}
}

// hasOfflineNeighbor reports whether an offline machine was last on this voter's subnet. That machine probably uses
// the announced endpoint, although it has not been able to prove that in this term.
func (p *portTest) hasOfflineNeighbor(self fleet.Member) bool {
	own, _ := netip.ParseAddrPort(self.Endpoints.Fleet)
	subnet := p.manager.Env.Network.Subnet(own.Addr())
	for member := range p.manager.View().ReadMembers() {
		announced, _ := netip.ParseAddrPort(member.Endpoints.Fleet)
		if member.ID != self.ID && subnet.Contains(announced.Addr()) && !p.manager.Online(*member) {
			return true
		}
	}
	return false
}

// chooseLearners returns a few online learners. Those that have failed come last, because their own firewall may be
// the cause. Those on this voter's subnet come first, because they need no port forward, and are rarely metered.
func (p *portTest) chooseLearners() (learners []fleet.Member) {
	var near, far []*fleet.Member
	subnets := map[netip.Addr]netip.Prefix{} // by this voter's address; each lookup asks the kernel
	for member := range p.manager.View().ReadMembers() {
		session, err := p.manager.Session(member.ID)
		if err != nil || member.ID == p.manager.Env.ID {
			continue
		}

		local := session.LocalAddr().Addr().Unmap()
		if _, known := subnets[local]; !known {
			subnets[local] = p.manager.Env.Network.Subnet(local)
		}
		// A router on this subnet may give a distant machine's connection its own address.
		announced, _ := netip.ParseAddrPort(member.Endpoints.Fleet)
		if announced.Addr() == session.RemoteAddr().Addr() && subnets[local].Contains(announced.Addr()) {
			near = append(near, member)
		} else {
			far = append(far, member)
		}
	}

	all := append(near, far...)
	slicesx.SortStableFunc(all, func(a, b *fleet.Member) int { return p.failed[a.ID].at.Compare(p.failed[b.ID].at) })
	for _, member := range all[:min(len(all), maxTesters)] {
		learners = append(learners, *member)
	}
	return learners
}
