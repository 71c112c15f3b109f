package rollouts

import (
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/messages"
)

// This file gives the hosts of a scenario jobs that defer a change, people who delay a reboot, and local holds.
// It also pauses the rollout.

// pauseRandom sometimes pauses the rollout for a while, so that the next changes are saved long before they start.
func (s *scenario) pauseRandom() {
	odds := 4
	if s.recoveries.left > 0 {
		odds = 2
	}
	if s.random.IntN(odds) != 0 || !s.leader().Running() {
		return
	}
	s.note("pause")
	_ = s.leader().Do(api.Pause.With(api.None{})) // It may take effect although it fails.
	s.pausedUntil = time.Now().Add(oneOf[time.Duration](s, 5, 15, 30) * time.Second)
}

// endPause resumes a paused rollout when that is due. It never resumes a stopped change.
func (s *scenario) endPause() {
	leader := s.leader()
	isDue := !s.pausedUntil.IsZero() && time.Now().After(s.pausedUntil)
	if !isDue || !leader.Running() || !leader.Leads() {
		return
	}

	if !leader.View().Bool(fleet.SettingRolloutPaused) {
		s.pausedUntil = time.Time{}
		return
	}
	s.note("end the pause")
	_ = leader.Do(api.Resume.With(api.ResumeRequest{})) // The next tick sees whether it has worked.
}

// occupy keeps some hosts busy for a while. That is no fault, so it excuses nothing.
func (s *scenario) occupy() {
	share := oneOf(s, 0, 0.3, 0.3, 1)
	for _, h := range s.hosts {
		if s.random.Float64() >= share {
			continue
		}

		job, blocker := oneOf(s, "", "a build is running"), oneOf(s, "", atTheScreen, atTheScreen)
		lasts := oneOf[time.Duration](s, 10, 45, 90, 200) * time.Second
		s.note("occupy", h.Name, job, blocker, lasts)
		s.setJob(job, h)
		s.setBlocker(blocker, h)
		s.freeAt[h] = time.Now().Add(lasts)
		if s.random.IntN(4) == 0 {
			s.holdLocally(h, lasts)
		}
	}
}

// holdLocally does what "pacectl hold --for" does on a host.
func (s *scenario) holdLocally(h *host, lasts time.Duration) {
	if !h.Running() || h.Do(api.HoldHere.With(api.HoldRequest{ForMS: lasts.Milliseconds()})) != nil {
		return
	}
	s.note("local hold on", h.Name, lasts)
	s.locked(func() {
		s.heldUntil[h] = time.Now().Add(lasts)
		s.record(h).beforeHold = h.onDisk().Attempt + 1 // The next one may be on its way from the node to the executor.
	})
}

func (s *scenario) endOccupations() {
	for h, at := range s.freeAt {
		if time.Now().After(at) {
			delete(s.freeAt, h)
			s.setJob("", h)
			s.setBlocker("", h)
		}
	}
}

// cutPower also notes a voter that was waiting to reboot. After its boot, it finishes that attempt without a grant.
func (s *scenario) cutPower(h *host) {
	h.cutPower()
	if status := h.onDisk(); status.Phase == messages.Deferred && !status.BeforeApply {
		s.ungranted[h] = status.AttemptID
	}
}
