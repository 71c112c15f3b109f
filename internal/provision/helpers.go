package provision

// This file tracks which voters have a helper. Package choice decides from that whose helper answers.
//
// The machine stores a spare copy's whole answer, even for a renewal. Storing only the certificate would lock the
// machine out of a database whose password that run of the helper has set.

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/provision/choice"
	"pace-node/internal/provision/helper"
)

// Members is what Helpers needs from its node. Any goroutine may call the methods.
type Members interface {
	ID() string
	View() *fleet.View
	// Connected reports whether id is this machine, or there is a session with that machine.
	Connected(id string) bool
	// Absence returns for how long no voter has seen a machine. Time without a leader does not count.
	Absence(fleet.Member) time.Duration
}

// Offer is what a machine announces about its helper or default answer. It is zero if the machine has neither.
type Offer struct {
	Usable  bool
	Broken  bool
	Version string // empty until the machine has read its helper; see fleet.Helper
	Digests helper.Digests
	Workers int // how many runs of its helper it allows at once, or 0 if that is unknown
}

func (o Offer) exists() bool { return o.Usable || o.Broken }

func (o Offer) state() choice.Helper {
	switch {
	case o.Usable:
		return choice.Works
	case o.Broken:
		return choice.Broken
	}
	return choice.None
}

// Helpers knows this node's helper, and what the other machines have announced about theirs.
// The Service keeps it current, and rollouts read it too. It is safe for concurrent use.
type Helpers struct {
	node Members
	own  helper.Helper
	key  []byte // makes a version useless for guessing a password in the helper

	started time.Time

	mu          sync.Mutex
	ownProblem  error
	offers      map[string]Offer     // by id, and also this node's own
	silent      map[string]bool      // by id: the voter has stopped answering, although its session may last
	unableSince map[string]time.Time // by id: when this node first saw that the voter cannot answer
}

// NewHelpers checks this node's helper for the first time. secret must be private to this node, and never change.
func NewHelpers(node Members, own helper.Helper, secret []byte) *Helpers {
	h := &Helpers{
		node: node, own: own, key: secret, started: time.Now(),
		offers: map[string]Offer{}, silent: map[string]bool{}, unableSince: map[string]time.Time{},
	}
	h.setOwn(own.Check(), Offer{})
	return h
}

// Own returns this node's offer. The caller must not change its digests.
func (h *Helpers) Own() Offer {
	offer, _ := h.offerOf(h.node.ID())
	return offer
}

func (h *Helpers) offerOf(id string) (offer Offer, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	offer, known = h.offers[id]
	return offer, known
}

// problem returns why this node's helper has failed its latest check, or nil.
func (h *Helpers) problem() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ownProblem
}

// readOwn checks and reads this node's helper again. It gives up when ctx ends, so that a file on a network share that
// hangs does not keep the node from stopping.
func (h *Helpers) readOwn(ctx context.Context) (version string, isNew bool, _ error) {
	type reading struct {
		problem error
		code    helper.Code
	}
	done := make(chan reading, 1)
	go func() { done <- reading{h.own.Check(), h.own.Read()} }()

	select {
	case <-ctx.Done():
		return "", false, ctx.Err()
	case r := <-done:
		if r.problem != nil {
			return "", h.setOwn(r.problem, Offer{}), r.problem
		}
		mac := hmac.New(sha256.New, h.key)
		mac.Write([]byte("pace-node helper version\x00" + r.code.Whole))
		version = fmt.Sprintf("%.8x", mac.Sum(nil))
		return version, h.setOwn(nil, Offer{Version: version, Digests: r.code.Digests}), nil
	}
}

// setOwn stores the result of a check, and reports whether it differs from the last one.
func (h *Helpers) setOwn(problem error, offer Offer) (isNew bool) {
	offer.Usable = problem == nil
	offer.Broken = problem != nil && !errors.Is(problem, helper.ErrNone)

	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.offers[h.node.ID()]
	isNew = fmt.Sprint(problem, offer) != fmt.Sprint(h.ownProblem, last)
	h.ownProblem = problem
	h.offers[h.node.ID()] = offer
	return isNew
}

// noteAnnouncement stores another machine's offer.
func (h *Helpers) noteAnnouncement(id string, a wire.Announce) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.offers[id] = Offer{
		Usable: a.Provisions, Broken: a.HelperBroken, Version: a.HelperVersion, Digests: a.HelperDigests,
		Workers: max(a.HelperWorkers, 0),
	}
	delete(h.silent, id)
}

// noteRepair stores that a voter's helper works again, unless that voter's announcement has arrived first.
func (h *Helpers) noteRepair(id, version string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.offers[id].Usable {
		h.offers[id] = Offer{Usable: true, Version: version, Workers: h.offers[id].Workers}
	}
}

// setSilent records whether a voter has stopped answering.
func (h *Helpers) setSilent(id string, silent bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.silent[id] = silent
}

func (h *Helpers) isSilent(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.silent[id]
}

// startTerm counts each voter's absence from its last contact, because an election tells nothing new about it.
// It counts from this node's start at the earliest, because the other voters may be starting too.
func (h *Helpers) startTerm() {
	unableSince := map[string]time.Time{}
	for _, voter := range h.node.View().Voters() {
		if !h.node.Connected(voter.ID) {
			unableSince[voter.ID] = time.Now().Add(-min(h.node.Absence(voter), time.Since(h.started)))
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.silent)
	h.unableSince = unableSince
}

// noteAbsences starts the wait for each voter whose helper cannot answer, and ends it for the others.
func (h *Helpers) noteAbsences() {
	now := h.situation(h.node.View())

	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.unableSince, func(id string, _ time.Time) bool {
		return now.CanAnswer(id) || !isVoter(now.View, id)
	})
	for voter := range now.View.ReadVoters() {
		if !now.CanAnswer(voter.ID) && h.unableSince[voter.ID].IsZero() {
			h.unableSince[voter.ID] = now.Now
		}
	}
}

// situation returns all that the choice of a helper depends on. It changes nothing.
func (h *Helpers) situation(view *fleet.View) choice.Situation {
	self := h.node.ID()
	offers := map[string]choice.Offer{self: h.describe(self)}
	for voter := range view.ReadVoters() {
		offers[voter.ID] = h.describe(voter.ID)
	}
	return choice.Situation{View: view, Self: self, Offers: offers, Now: time.Now()}
}

func (h *Helpers) describe(id string) choice.Offer {
	out := choice.Offer{Online: h.isOnline(id)}

	h.mu.Lock()
	defer h.mu.Unlock()
	out.UnableSince = h.unableSince[id]
	if offer, known := h.offers[id]; known {
		out.Helper = offer.state()
	}
	return out
}

// source returns where the machines' answers come from.
func (h *Helpers) source() choice.Source { return h.situation(h.node.View()).Source() }

// Expected reports whether machines should have values from a helper or the inventory, even if they can get none now.
func (h *Helpers) Expected() bool { return h.source() != choice.Unused }

// Usable reports whether machines can get answers now, or may do so within choice.SpareCopyAfter.
func (h *Helpers) Usable() bool { return h.source().CanAnswer() }

func (h *Helpers) isOnline(id string) bool { return h.node.Connected(id) && !h.isSilent(id) }

// isKnownToDiffer reports whether a spare copy has announced this version, with other code than the fleet's helper.
func (h *Helpers) isKnownToDiffer(view *fleet.View, spare fleet.Helper) bool {
	offer, _ := h.offerOf(spare.Voter)
	if spare.Voter == view.Helper().Voter || offer.Version != spare.Version {
		return false
	}
	return helper.OutlinesDiffer(view.HelperOutline(), offer.Digests.Outline())
}

func isVoter(view *fleet.View, id string) bool {
	m, _ := view.Member(id)
	return m.Role == fleet.RoleVoter
}
