package rollouts

import (
	"time"

	"pace-node/internal/executor"
)

// This file gives the hosts of a storm jobs that defer a change, and people who delay a reboot.

// occupy keeps some hosts busy for a while. That is no fault, so it excuses nothing.
func (s *storm) occupy() {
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
	}
}

func (s *storm) endOccupations() {
	for h, at := range s.freeAt {
		if time.Now().After(at) {
			delete(s.freeAt, h)
			s.setJob("", h)
			s.setBlocker("", h)
		}
	}
}

// cutPower also notes a voter that was waiting to reboot. After its boot, it finishes that attempt without a grant.
func (s *storm) cutPower(h *host) {
	h.cutPower()
	if status := h.onDisk(); status.Phase == executor.Deferred && !status.BeforeApply {
		s.ungranted[h] = status.GrantID
	}
}
