package rollouts

import (
	"time"

	"pace-node/internal/fleet"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// This file gives a scenario a helper, and a key that is limited to staging.

// installHelper gives the voters a helper. In half of the fleets with several voters, the last one lacks it.
func (s *scenario) installHelper() {
	s.answerFile = s.TempFile(helperAnswer)
	for i, voter := range s.hosts {
		if i == 2 && s.random.IntN(2) == 0 {
			s.lacksHelper = voter
			break
		}
		voter.Restart(voter.configure, sim.DefaultAnswer(s.answerFile))
		s.until(patience, func() bool { return s.leader().Leads() })
	}
	s.wait(5 * time.Second)
}

// giveLeaderTheHelper is what a person does about a leader that cannot finish the helper's work.
func (s *scenario) giveLeaderTheHelper() {
	leader := s.lacksHelper
	s.lacksHelper = nil
	s.note("a person gives", leader.Name, "the helper")
	s.troubled[leader] = time.Now()
	leader.Restart(leader.configure, sim.DefaultAnswer(s.answerFile))
}

// answerRandom lets the helper defer or ask for an upgrade for a while, and asks it about some hosts.
// The answer is always valid, because a node with an invalid one does not start.
func (s *scenario) answerRandom() {
	if s.answerFile == "" {
		return
	}
	const deferral = `{"defer":true,"pace":{"retry_after":20}}`
	answer := oneOf(s, deferral, deferral, upgradeAnswer, upgradeAnswer)
	s.note("the helper answers", answer)
	s.WriteFile(s.answerFile, answer)
	s.answerUntil = time.Now().Add(oneOf[time.Duration](s, 10, 45, 90) * time.Second)
	oneOf(s, s.applyRandom, s.setRandomLabel)()
}

func (s *scenario) endUnusualAnswer() {
	if !s.answerUntil.IsZero() && time.Now().After(s.answerUntil) {
		s.answerUntil = time.Time{}
		s.WriteFile(s.answerFile, helperAnswer)
	}
}

func (s *scenario) hasFaults() bool {
	return len(s.faults) > 0 || !s.answerUntil.IsZero() || !s.pausedUntil.IsZero()
}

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
