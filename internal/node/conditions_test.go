package node

import (
	"regexp"
)

// conditionProof is a test that raises a condition and clears it by a real cause.
type conditionProof struct {
	ID   string
	Test string // its log is checked when it ends
	// Restart: the cause is in the settings or in the identity, so the node that is started without it raises nothing.
	Restart bool
}

// conditionProofs lists the conditions that each simulation must raise and clear.
var conditionProofs = []conditionProof{
	{ID: "foreign-fleet-visible", Test: "TestSimEstablishedFleetsStay"},
	{ID: "fleet-split-healing", Test: "TestSimSplitHeals"},
	{ID: "enrollment-window-open", Test: "TestSimWindow"},
	{ID: "enrollment-requests-waiting", Test: "TestSimWindow"},
	{ID: "own-key-revoked", Test: "TestSimRevokedUntilReset", Restart: true},
	{ID: "pin-disagrees", Test: "TestSimPinThatDisagrees/another_key", Restart: true},
	{ID: "fleet-unreachable", Test: "TestSimUnreachableOverRestarts"},
	{ID: "fleet-recovered-elsewhere", Test: "TestSimAccept"},
	{ID: "formation-move-refused", Test: "TestSimRecordNotWritten"},
	{ID: "consensus-leader-silent", Test: "TestSimLearnerAlone"},
	{ID: "single-voter-fleet", Test: "TestSimFewVoters"},
	{ID: "two-voter-fleet", Test: "TestSimFewVoters"},
	{ID: "promotion-stalled", Test: "TestSimPromotionStalls"},
	{ID: "identity-cloned", Test: "TestSimClone"},
	{ID: "wire-version-seen", Test: "TestSimOtherWireVersion"},
	{ID: "provisioning-paused", Test: "TestSimOperatorPauses"},
	{ID: "provisioning-helper-missing", Test: "TestSimLeaderWithoutMeansHandsOver"},
	{ID: "provisioning-failing", Test: "TestSimHelperFailsAndIsMended"},
	{ID: "state-dir-lost", Test: "TestSimRecordNotWritten"},
}

var conditionLine = regexp.MustCompile(`event=condition-(raised|cleared).* id=([a-z-]+)`)

// note keeps what a line says of a condition.
func (s *story) note(line string) {
	m := conditionLine.FindStringSubmatch(line)
	if m == nil {
		return
	}
	if s.marks == nil {
		s.marks = map[string]mark{}
	}
	was := s.marks[m[2]]
	s.marks[m[2]] = mark{was.raised || m[1] == "raised", was.cleared || m[1] == "cleared"}
}

// checkProofs holds the log of a test against the rows that name it.
func (s *sim) checkProofs() {
	for _, p := range conditionProofs {
		if p.Test != s.t.Name() {
			continue
		}
		s.log.mu.Lock()
		m := s.log.marks[p.ID]
		s.log.mu.Unlock()
		for _, n := range s.nodes {
			if p.Restart && n != nil && n.board.Raised(p.ID) {
				s.t.Errorf("%s still raises %s", n.name, p.ID)
			}
		}
		if !m.raised || !m.cleared && !p.Restart {
			s.t.Errorf("%s is to be raised and cleared here, and the log says %+v", p.ID, m)
		}
	}
}
