package provision

// This file has the inventory's part in a job. A machine's row is a part of the helper's input, and the whole answer
// in a fleet without a helper.

import (
	"errors"
	"maps"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/provision/choice"
	"pace-node/internal/provision/helper"
	"pace-node/internal/queue"
	"pace-node/internal/util/suggest"
)

const (
	whyRowsInDoubt = "the fleet may have lost changes, so rows of the inventory may be old or missing"
	rowsAdvice     = "With the current file, run: " + suggest.Inventory
)

// errRowDropsCertificate keeps a machine's certificate after the fleet's helper was removed.
var errRowDropsCertificate = errors.New("it has a certificate or a CA from a helper, and its row alone would delete " +
	"that. To renew or remove it, set a helper again. Read: pacectl help docs/provisioning/helpers.md")

// answersWithRows reports whether each machine's row is its whole answer now.
func (s *Service) answersWithRows() bool { return s.helpers.source() == choice.FromRows }

// rowAnswer returns the answer of a fleet without a helper.
func (j *activeJob) rowAnswer() (sourcedAnswer, error) {
	if j.status.Certified || j.status.HasCA {
		return sourcedAnswer{}, errRowDropsCertificate
	}
	answer := &helper.Answer{Configuration: j.member.Row.DecodeValues()}
	return sourcedAnswer{Answer: answer, from: fleet.RowsAsHelper}, nil
}

// addRow puts the machine's row on top of a default answer. A program has had the row in its input.
func (j *activeJob) addRow(answer sourcedAnswer) {
	if !answer.program && answer.Configuration != nil {
		maps.Copy(answer.Configuration, j.member.Row.DecodeValues())
	}
}

// whyRowIsUnknown returns why the machine must get no answer before the next inventory command, or "".
func (j *activeJob) whyRowIsUnknown() string {
	// A certificate that was signed without a row needs none for its renewal.
	onlyRenews := j.view.NextRenewal(&j.member).IsDue(time.Now().Unix()) && !j.needsNewAnswer()
	switch {
	case j.view.AwaitsRow(&j.member) && !onlyRenews:
		return queue.WhyAwaitsRow
	case j.status.WithInventory && !j.view.HasInventory():
		return "its values are from an inventory that the fleet has lost. " + rowsAdvice
	}
	return ""
}

// noteLostInventory remembers if a machine has values from an inventory that this voter lacks, as with a backup from
// before the first one. The machine may lie, so that only causes a warning, and keeps its own values as they are.
func (s *Service) noteLostInventory(id string, status wire.QueryAnswer) {
	if view := s.node.View(); status.WithInventory && !view.HasInventory() {
		s.lostInventoryOf.Store(id, view.FleetID())
	}
}

// DescribeInventory returns nil if the fleet has no inventory. Call it on a voter.
func (s *Service) DescribeInventory() *api.InventoryStatus {
	view := s.node.View()
	if view.HasInventory() {
		return api.InventoryStatusOf(view)
	}
	if s.HasLostInventory(view) {
		return &api.InventoryStatus{InDoubt: true}
	}
	return nil
}

// HasLostInventory reports whether the fleet has lost changes, and a member has values from an inventory that it lacks.
func (s *Service) HasLostInventory(view *fleet.View) bool {
	if view.HasInventory() || (!view.Recovered() && len(view.Witnesses()) == 0) {
		return false
	}
	for id, fleetID := range s.lostInventoryOf.Range {
		if _, isMember := view.Member(id.(string)); isMember && fleetID == view.FleetID() {
			return true
		}
	}
	return false
}
