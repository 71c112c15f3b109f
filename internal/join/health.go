package join

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/join/discovery"
	"pace-node/internal/join/formation"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

const (
	// nobodyHeardAfter is longer than one beacon period with its jitter.
	nobodyHeardAfter = 20 * time.Second
	// joinFailingAfter hides failures that an election or a redirect explains.
	joinFailingAfter = 5 * time.Second
	// joinFailureExpiry is longer than the longest pause between two join attempts.
	joinFailureExpiry = 2 * time.Minute

	// If this many challenges in one period get no proof at all, a firewall is more likely than packet loss.
	unansweredChallenges = 4
	unansweredPeriod     = 90 * time.Second
)

// observations are what the health checks remember.
type observations struct {
	firstFailure, lastFailure time.Time               // of join attempts since the last signed answer
	seeds                     map[string]error        // the last result by endpoint; nil if the seed answered
	srv                       api.SeedStatus          // the last DNS query
	foreign                   map[string]foreignFleet // by fleet id

	// Discovery's counters at the start of the current unansweredPeriod.
	counted            time.Time
	challenges, proofs uint64
}

// foreignFleet is a warning about another fleet.
type foreignFleet struct{ condition, detail string }

// CheckHealth updates the health checks about finding and joining a fleet. asked says that other machines ask to join.
func (f *Finder) CheckHealth(p *membership.Place, asked bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// A machine that has a seed or a fleet needs no beacons.
	searching := p.Mode == formation.Solitary && len(f.m.Settings.FleetSeeds) == 0 && !asked
	f.checkInterfaces(p, searching)
	f.checkHeard(searching)
	f.checkProofs()
	f.checkSeeds()
	f.checkJoin(p)
}

// checkJoin clears old failures, and explains why a bound machine stays alone.
func (f *Finder) checkJoin(place *membership.Place) {
	switch {
	case place.BoundTo != nil && place.State() == wire.StateSolitary:
		f.m.Board.RaiseWith("join-failing", "This machine waits for the fleet "+api.Word(place.BoundTo.FleetID)+
			", and joins no other. Give it an invite, or let it choose again", "pacectl leave")
	case place.InFleet() || time.Since(f.health.lastFailure) > joinFailureExpiry:
		f.clearJoinFailures()
	}
}

func (f *Finder) checkInterfaces(p *membership.Place, searching bool) {
	const id = "discovery-no-interface"
	unusable := f.port != nil && f.usedInterfaces() == 0
	hasAddress := slices.ContainsFunc(f.interfaces, func(c transport.InterfaceChoice) bool {
		return c.Skip != transport.SkipDown && c.Addr.Addr().IsGlobalUnicast()
	})
	switch {
	case searching && f.portErr != nil:
		f.m.Board.Raise(id, "Discovery could not start: "+f.portErr.Error())
	case searching && unusable:
		// One example for each reason is enough. A container host has hundreds of interfaces.
		examples := map[string]string{}
		for _, c := range slices.Backward(f.interfaces) {
			examples[c.Why] = c.Name + ": " + c.Why
		}
		f.m.Board.Raise(id, "Discovery needs a network interface with IPv4 broadcast ("+
			strings.Join(slices.Sorted(maps.Values(examples)), "; ")+")")
	case unusable && p.Endpoints.Fleet == "" && !hasAddress:
		f.m.Board.RaiseWith(id, "This machine has no network address", "")
	default:
		f.m.Board.Clear(id)
	}
}

func (f *Finder) checkHeard(searching bool) {
	silent := time.Since(f.m.Started) >= nobodyHeardAfter && f.exchange.Count(discovery.CountProofsVerified) == 0
	detail := "No other machine was heard. If you expect one, check the firewall and the netmask"
	if f.exchange.Count(discovery.CountBeaconsHeard) > 0 {
		detail = "Another machine was heard but does not answer. Check the firewall on both"
	}
	onNetwork := f.usedInterfaces() > 0 && !f.m.Settings.DiscoveryLoopback
	f.m.Board.Set(searching && silent && onNetwork, "nobody-heard", detail)
}

// checkProofs detects a firewall that lets beacons pass, but blocks the reply port.
func (f *Finder) checkProofs() {
	h := &f.health
	challenges := f.exchange.Count(discovery.CountChallengesSent)
	proofs := f.exchange.Count(discovery.CountProofsVerified)
	if f.port == nil || proofs == h.proofs && time.Since(h.counted) < unansweredPeriod {
		return
	}
	blocked := proofs == h.proofs && challenges-h.challenges >= unansweredChallenges && !h.counted.IsZero()
	h.counted, h.challenges, h.proofs = time.Now(), challenges, proofs
	f.m.Board.Set(blocked, "peers-never-authenticated", fmt.Sprintf("Other machines are heard but cannot be "+
		"authenticated. A firewall may block UDP port %d", f.port.AnsweringAddr().Port()))
}

func (f *Finder) noteJoinFailure(endpoint, name string, err error) {
	h := &f.health
	h.lastFailure = time.Now()
	if h.firstFailure.IsZero() {
		h.firstFailure = h.lastFailure
	}
	if time.Since(h.firstFailure) >= joinFailingAfter {
		why, remedy := explainFailure(endpoint, name, err)
		f.m.Board.RaiseWith("join-failing", "Cannot join the fleet at "+api.Word(endpoint)+": "+why, remedy)
	}
}

func (f *Finder) clearJoinFailures() {
	f.health.firstFailure = time.Time{}
	f.m.Board.Clear("join-failing")
}

// noteSeed records the result of dialing endpoint, if it is a seed. It drops endpoints that are no longer seeds.
func (f *Finder) noteSeed(endpoint string, err error) {
	results := map[string]error{}
	for _, s := range f.formation.Seeds() {
		if s.Endpoint == endpoint {
			results[endpoint] = err
		} else if last, tried := f.health.seeds[s.Endpoint]; tried {
			results[s.Endpoint] = last
		}
	}
	f.health.seeds = results
}

// checkSeeds warns while this machine looks for a fleet and none of its typed or DNS seeds answers.
func (f *Finder) checkSeeds() {
	failed, answered := "", false
	for _, s := range f.formation.Seeds() {
		err, tried := f.health.seeds[s.Endpoint]
		answered = answered || tried && err == nil
		if err != nil && s.Origin != formation.OriginRemembered {
			failed = cmp.Or(failed, s.Endpoint)
		}
	}
	if failed == "" || answered || f.m.Now().Established {
		f.m.Board.Clear("seed-failing")
		return
	}
	why, remedy := explainFailure(failed, "", f.health.seeds[failed])
	f.m.Board.RaiseWith("seed-failing", "Cannot reach the seed "+api.Word(failed)+": "+why, remedy)
}

func (f *Finder) showForeign() {
	for _, condition := range []string{"foreign-fleet-visible", "fleet-split-healing"} {
		var details []string
		for _, other := range f.health.foreign {
			if other.condition == condition {
				details = append(details, other.detail)
			}
		}
		slices.Sort(details)
		f.m.Board.Set(len(details) > 0, condition, strings.Join(details, ". "))
	}
}

func describeForeign(a formation.Action, place *membership.Place) foreignFleet {
	condition, text := "foreign-fleet-visible", ""
	key := a.PinKey.String() + ", which --fleet-id does not name. Add the key only if it belongs to your voter"
	switch a.Why {
	case formation.WhySplitYields:
		condition = "fleet-split-healing"
		text = "is older and has the voter " + place.NameOf(a.Fleet.Speaker) + ". This fleet merges into it " +
			"only if that voter founded it, or joined it by pin or invite. Otherwise remove the voter"
	case formation.WhySplitStays:
		condition, text = "fleet-split-healing", "is newer and has the voter "+place.NameOf(a.Fleet.Speaker)
	case formation.WhySplitByHand:
		condition, text = "fleet-split-healing", "may have split from this fleet, and will not merge by itself"
	case formation.WhyNeitherYields:
		text = "is a separate fleet on this network"
	case formation.WhyPinnedFleet:
		text = "does not match --fleet-id"
	case formation.WhyOrderUnpinned:
		text = "is the target of a merge ordered by the key " + key
	default:
		text = "uses the key " + key
		if speaker := a.Fleet.SpeakerKey; !speaker.IsZero() && speaker != a.PinKey {
			text = "uses the key " + speaker.String() + " and names a leader with the key " + key
		}
	}
	if a.Fleet.SpeakerEndpoint != "" {
		text += " (seen at " + api.Word(a.Fleet.SpeakerEndpoint) + ")"
	}
	return foreignFleet{condition, "Fleet " + api.Word(a.Fleet.FleetID) + " " + text}
}

func (f *Finder) logNotice(a formation.Action) {
	log := f.m.Log
	if a.Endpoint != "" {
		log = log.With("endpoint", api.Word(a.Endpoint), "found-by", a.Origin.String())
	}
	if a.Err != "" {
		log = log.With("error", api.Sentence(a.Err))
	}
	if !a.Message.Warn() {
		log.Debug(a.Message.String(), "event", "seed-skipped")
	} else {
		log.Warn(a.Message.String())
	}
}
