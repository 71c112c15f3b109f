package rollouts

import (
	"maps"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/membership/invite"
	"pace-node/test/sim"
)

// This file re-images the hosts of a scenario that belong to a pool. All other rules then apply to the new disk.
// The rules for voters and for twins are in test/sim/scenarios.

// image is what a host of a pool boots.
type image struct {
	invite *invite.Invite
	boots  int // how often it was written to the host's disk
}

// poolInvite returns a new invite for the pool with these labels, or nil if the leader does not answer.
func (s *scenario) poolInvite(labels map[string]string) *invite.Invite {
	request := api.InviteRequest{Seconds: fleet.MaxInviteSeconds, Uses: 1000, Labels: labels, Pool: true}
	created, err := api.CreateInvite.Call(s.Context(), s.leader().API().AsAdmin, request)
	if err != nil {
		return nil
	}
	inv, err := invite.Parse(created.Invite)
	s.Must(err)
	inv.Labels, inv.Pool = labels, true // pacectl adds these.
	return inv
}

// addToPool adds a host that boots an image. Half of the images assign no env, so that it can change freely.
func (s *scenario) addToPool() {
	labels := s.randomLabels()
	if s.random.IntN(2) == 0 {
		delete(labels, "env")
	}
	inv := s.poolInvite(labels)
	if inv == nil {
		s.Fatal("the leader creates no invite")
	}
	h := s.boot(sim.Joining(inv))
	s.images[h] = &image{invite: inv, boots: 1}
	s.prepareInvited(h, labels)
}

// reimageRandom is reimageAny, sometimes just after the leader has failed.
func (s *scenario) reimageRandom() {
	leader := s.leader()
	if _, faulty := s.faults[leader]; !faulty && leader.Running() && s.random.IntN(4) == 0 {
		s.injectFault(leader, oneOf(s, "power cut", "partition"))
	}
	s.reimageAny()
}

// reimageAny re-images a host of a pool, preferably one that is applying.
func (s *scenario) reimageAny() {
	pool := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return s.images[h] == nil })
	if len(pool) == 0 {
		return
	}
	h := oneOf(s, pool...)
	at := slices.IndexFunc(pool, func(h *host) bool { return s.attempts[h].Phase.Running() })
	if at >= 0 && s.random.IntN(2) == 0 {
		h = pool[at]
	}
	s.reimage(h)
}

// reimage boots h's image on an empty disk. If a recovery has ended the image's invite, a person first replaces it.
func (s *scenario) reimage(h *host) {
	image, leader := s.images[h], s.leader()
	if s.hasEnded(image.invite) && leader.Running() && leader.Leads() {
		if inv := s.poolInvite(image.invite.Labels); inv != nil {
			image.invite = inv
		}
	}
	s.note("re-image", h.Name)
	s.countReimage()

	partition, wasCutOff := s.faults[h], slices.Contains(s.cutOff, h.Machine)
	if wasCutOff {
		delete(s.faults, h)
	}
	s.switchOff(h)
	if wasCutOff {
		s.faults[h] = partition
	}

	var overwritten []*trial
	s.locked(func() { overwritten = s.record(h).allTrials() })
	s.wipe(h)
	s.locked(func() { s.record(h).overwritten = overwritten })
	s.attempts[h] = executor.Status{}
	s.troubled[h] = time.Now()

	image.boots++
	h.SetOptions(sim.Joining(image.invite), h.configure)
	h.powerOn()
	s.Must(trust.Locate(h.Dir).ExpectLabels(image.invite.Fleet, image.invite.Labels))
	s.trust(h)
}

func (s *scenario) hasEnded(inv *invite.Invite) bool {
	return !s.view.InviteByHash(fleet.InviteHash(inv.Secret[:])).Pool
}

// countReimage counts a re-image by what is going on.
func (s *scenario) countReimage() {
	leader := s.leader()
	applies := func(h *host) bool { return s.attempts[h].Phase.Running() }
	isLed := leader.Running() && leader.Leads() && !slices.Contains(s.cutOff, leader.Machine)
	for situation, isGoingOn := range map[string]bool{
		"pushes":     slices.ContainsFunc(s.hosts, applies),
		"elections":  !isLed && len(s.voters) > 1,
		"partitions": len(s.cutOff) > 0,
		"restores":   s.recoveries.isRestoring,
	} {
		if isGoingOn {
			s.compared["re-images during "+situation]++
		}
	}
}

// hasEntry reports whether the fleet lists h's present disk. Until then, its entry describes the overwritten one.
func (s *scenario) hasEntry(h *host) bool { return s.view.IsMember(h.ID(), h.Key()) }

// checkPoolEntry checks that a host of a pool has one entry, and that a new key has changed none of its labels.
func (s *scenario) checkPoolEntry(h *host, before *fleet.View) {
	if s.images[h] == nil || s.view == before {
		return
	}
	id := s.images[h].invite.MachineID(h.Name, h.Key())
	for m := range s.view.Members() {
		if m.Name == h.Name && m.ID != id {
			s.Fatalf("%s has the id %s in its pool, but the fleet lists it as %s", h.Name, id, m.ID)
		}
	}

	old, _ := before.Member(id)
	m, _ := s.view.Member(id)
	if s.view.ReplacedIn(old.Key) != m.ID || m.ID == "" {
		return
	}
	s.relabelled[h] = time.Now()
	if m.Relabeled <= before.Revision() && !maps.Equal(m.Labels, old.Labels) {
		s.Fatalf("a new key has changed the labels of %s from %v to %v", h.Name, old.Labels, m.Labels)
	}
}

// followPoolAdvice does what a status advises for a host of a pool that is not back. It reports whether it has acted.
func (s *scenario) followPoolAdvice() (fix *command, hasActed bool) {
	for _, h := range s.hosts {
		if s.images[h] == nil || s.hasEntry(h) || !h.Running() {
			continue
		}
		// A restore has ended the invite, or has lost the key that the host got after the backup.
		if s.hasEnded(s.images[h].invite) {
			s.reimage(h)
			return nil, true
		}

		for _, problem := range s.leader().Verdict().Problems {
			if problem.ID == conditions.CannotReplace && problem.Machine == h.ID() {
				s.note("a person follows the advice:", problem.Detail)
				s.compared["obstacles"]++
				return s.pacectl(append(strings.Fields(problem.Remedy)[1:], "--yes", "--key="+s.key.File)...), true
			}
		}
	}
	return nil, false
}
