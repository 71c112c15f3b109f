package cli

import (
	"fmt"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/local"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// purge implements --uninstall-service --purge.
func purge(s *session.Session) error {
	plan, err := s.Machine.PlanPurge()
	if err != nil {
		return err
	}
	if err := s.Configure(plan.Machine.Config, true); err != nil {
		return err
	}
	status, _ := session.Fetch(s, api.GetOverview) // nil if the node does not answer

	folders := slicesx.Map(plan.Folders, func(f statedir.Folder) string { return f.Path })
	explanation := []string{
		"This removes the service, and deletes this machine's identity, secrets, trusted keys and settings.",
		"It deletes all that is in " + strings.Join(folders, " and ") + ".",
	}
	if len(plan.Placed) > 0 {
		explanation = append(explanation,
			"What pushes have placed stays: "+ui.List(plan.Placed)+".",
			"The saved copies of the files that they have replaced are deleted.")
	}
	explanation = append(explanation, fleetLoss(plan, status)...)
	if err := s.UI.Confirm(s.Machine.Config.Yes, "purge", explanation...); err != nil {
		return err
	}

	change, err := plan.Run(s.Ctx)
	wasOnlyVoter := status != nil && isVoter(plan.Record) && status.View.VotersTotal <= 1
	if plan.Record.Established && !wasOnlyVoter {
		change.Notes = append(change.Notes,
			"its fleet still lists this machine. On a voter, run: sudo pacectl remove "+plan.Record.NodeID)
	}
	return printServiceChange(s.UI, change, err)
}

// isVoter is also true for a machine that is alone in a fleet that somebody has used.
func isVoter(record statedir.Record) bool {
	return record.Mode == formation.Voter.String() || (record.Mode == formation.Solitary.String() && record.Established)
}

// fleetLoss says what the fleet loses by a purge of this machine, and how to avoid that. status may be nil.
func fleetLoss(plan local.Purge, status *api.FleetStatus) []string {
	const backUp = "To keep a copy, first run: sudo pacectl backup FILE"
	fleet := "the fleet " + display.ShortID(plan.Record.FleetID)

	switch {
	case !isVoter(plan.Record) && plan.HoldsVoterData:
		return []string{"This machine was a voter. It may have the last copy of that fleet's state and secrets."}
	case !isVoter(plan.Record) && plan.Record.Established:
		return []string{"This machine is in " + fleet + ". If all voters are lost, it may be needed for a recovery."}
	case !isVoter(plan.Record):
		return nil
	case status == nil:
		return []string{
			"This machine is a voter of " + fleet + ". It may have the last copy of its state, secrets and pushes.",
			"Its node does not answer. To learn more, or to make a backup, first run: sudo pace-node --install-service",
		}
	case status.View.VotersTotal <= 1:
		loss := []string{"This machine is the only voter of " + fleet + ", which loses its state, secrets and pushes."}
		if others := status.Summary.Machines - 1; others > 0 {
			loss = append(loss, fmt.Sprintf("That leaves %s without a voter.", ui.Count(others, "machine")),
				"To keep the fleet, first run \"sudo pacectl promote MACHINE\", and then: sudo pacectl leave",
				"Afterwards, run on your workstation: pacectl use MACHINE")
		}
		return append(loss, backUp)
	}

	total := status.View.VotersTotal
	othersOnline := status.View.VotersHeard - 1
	loss := "The fleet goes on, but counts this voter as offline until you remove it."
	if othersOnline <= total/2 {
		loss = "Too few other voters are online, so the fleet takes no more changes until you recover it."
	}
	return []string{
		fmt.Sprintf("This machine is one of the %d voters of %s.", total, fleet), loss,
		"To avoid that, first run: sudo pacectl leave",
	}
}
