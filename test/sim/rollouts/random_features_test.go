package rollouts

import (
	"pace-node/internal/fleet"
	"pace-node/test/bundletest"
)

// This file gives a scenario a key that is limited to staging.

func (s *scenario) addLimitedKey() {
	key := bundletest.NewKey(s.T)
	key.Public.Only = []string{staging}
	s.Must(s.publish(s.nextSigners(nil, s.key, key, false)))
	s.survey()
	s.locked(func() { s.ci = &key })
}

// pushLimited pushes a good or bad change for staging, as a pipeline would.
func (s *scenario) pushLimited() {
	if s.ci != nil {
		s.pushAs(*s.ci, s.randomChange(), fleet.Selector{staging}, 0)
	}
}
