package confirmation

// Once a confirmation is sent, this file waits until the machines follow it, and reports those that do not.

import (
	"cmp"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/suggest"
)

const (
	// searchTime is how long a machine behind NAT may need to find a new voter at an old address.
	searchTime = 80 * time.Second
	// followTime is how long the command waits for machines that are connected, but do not follow yet.
	followTime  = 30 * time.Second
	surveyPause = time.Second
)

// Finish waits for the machines, and prints the result.
func (c *Confirmer) Finish(options Options) error {
	// A restored voter has a new id, so its labels must be signed again. The machines follow even if this fails.
	labelErr := c.restored.signLabels(c.session, c.Key)
	survey, err := c.awaitMachines()
	if err != nil {
		return err
	}
	if err := c.checkTakenOver(survey); err != nil {
		return err
	}

	if c.takesBack { // The voter has only now opened its own state, which says whether it was restored.
		labelErr = signLabelsAfterUndo(c.session, c.Voter.MachineID(), c.Key, options.Yes)
	}
	return cmp.Or(labelErr, c.report(survey))
}

// surveyCounts has the numbers of machines by which two surveys are compared.
type surveyCounts struct{ following, behind, conflicting int }

// awaitMachines returns when all machines follow, or when waiting longer is unlikely to bring more.
func (c *Confirmer) awaitMachines() (*api.RecoverySurvey, error) {
	began := time.Now()
	var previous surveyCounts
	shown := 0 // the number of following machines in the last progress message
	for async.Sleep(c.session.Ctx, surveyPause) {
		survey, err := c.survey()
		overdue := time.Since(began) >= followTime
		if api.HasCode(err, wire.CodeBusy) && !overdue {
			// The host is still opening its old state, to become a voter again.
			continue
		}
		if err != nil {
			return nil, err
		}

		// A machine that was not connected at first may have a confirmation with a higher serial. Sign a newer one.
		c.noteFarFuture(survey)
		if highest := c.highestSerial(survey); highest >= c.serial && !overdue {
			if err := c.send(highest + 1); err != nil {
				return nil, err
			}
			continue
		}

		// One survey can miss a machine whose session has just closed. So believe only two in a row that agree.
		// If the counts keep changing, stop waiting for that after searchTime plus followTime.
		counts := surveyCounts{
			following: survey.Following, behind: len(survey.Behind), conflicting: len(survey.Conflicting),
		}
		settled := counts == previous || time.Since(began) >= searchTime+followTime
		previous = counts

		// Wait for offline machines until they have had time to find the voter.
		// Wait for connected machines that do not follow yet, but only until followTime has passed.
		hadTimeToSearch := time.Duration(survey.LeadsForMS)*time.Millisecond >= searchTime
		mayConnect := survey.Offline > 0 && !hadTimeToSearch
		onTheirWay := len(survey.Behind) > 0 || len(survey.Conflicting) > 0 || survey.TakesBack
		worthWaiting := mayConnect || (onTheirWay && !overdue)
		if !worthWaiting && settled {
			return survey, nil
		}
		if survey.Following != shown && survey.Following < survey.Machines {
			shown = survey.Following
			c.session.UI.Progress("%d of %d machines follow so far. Waiting for the others.", shown, survey.Machines)
		}
	}
	return nil, c.session.Ctx.Err()
}

// checkTakenOver fails unless the host leads the fleet that was confirmed, and no newer confirmation exists.
func (c *Confirmer) checkTakenOver(survey *api.RecoverySurvey) error {
	var saved signed.Confirmation
	if len(survey.Confirmations) > 0 { // The first is the confirmation that the host itself has saved.
		saved, _ = signed.ReadConfirmation(survey.Confirmations[0])
	}

	switch name := display.Word(survey.Name); {
	case saved.Key != c.Voter.String():
		return ui.Refusal(api.CodeRefusedByRule, "Ask who has that key. Then run this command again.",
			"a newer confirmation names another voter than %s, and is signed with %s", name, display.Word(saved.Signer))
	case survey.TakesBack || c.highestSerial(survey) >= c.serial:
		return ui.Refusal(api.CodeRefusedByRule, "To see why, run pacectl status. Then run this command again.",
			"%s has saved the confirmation, but has not taken over the fleet", name)
	}
	return nil
}

// report prints the result. The exit status is ExitFailed if a connected machine does not follow.
// It is ExitDeferred if the only missing machines are offline, or wait for approval.
func (c *Confirmer) report(survey *api.RecoverySurvey) error {
	s := c.session
	absent := survey.Machines - survey.Following
	survey.Confirmations = nil // The survey is printed below. Leave the signed documents out.
	// Machines report which pushes, secrets and labels they have, because those may be newer than the recovered state.
	awaitReports(s, survey, absent)
	unreported := 0 // machines that follow, but have not reported yet
	if survey.Recovery != nil {
		unreported = survey.Recovery.Unreported - absent
	}

	err := s.UI.Print(survey, func(t *ui.Text) {
		t.Line("%d of %s follow %s.", survey.Following, ui.Count(survey.Machines, "machine"), display.Word(survey.Name))
		if survey.Offline > 0 {
			t.Line("%s offline, and will follow on return.",
				display.Plural(survey.Offline, "machine is", "machines are"))
		}
		for _, machine := range survey.Behind {
			t.Line("%s does not follow: %s", display.Word(machine.Name),
				cmp.Or(suggest.Advice(machine.Why), "it is still on its way"))
		}
		for _, other := range survey.Conflicting {
			t.Line("%s is still outside the recovered fleet, and %s.", display.Word(other.Name), other.Why)
		}
		if len(survey.Behind) > 0 || len(survey.Conflicting) > 0 {
			t.Line("On a machine that does not trust your key, run: sudo pacectl recover --follow=%s", c.Voter.String())
		}
		if survey.Unapproved > 0 {
			t.Line("%s", s.Hint(display.Plural(survey.Unapproved, "machine waits", "machines wait")+
				" for approval, and may be newer than this state. To check, run: pacectl approve"))
		}
		for _, stopped := range survey.Stopped {
			t.Line("%s is stopped: %s. %s", stopped.Change, stopped.Why, s.Hint("For details, run: pacectl rollout"))
		}
		PrintNewerData(s, t, survey.Recovery)
		if unreported > 0 {
			t.Line("%s", s.Hint(display.Plural(unreported, "machine has", "machines have")+
				" not reported yet, and may have newer data. Later, run: pacectl status"))
		}
		if survey.Paused {
			t.Line("\nIf the old voters had a helper, set it on the new voter before you push.")
			t.Line("A fleet that had one gets no new values or certificates without it. To check, run: %s",
				s.Hint("pacectl helper"))
			t.Line("Invites from before the recovery no longer work. Replace them, also in your images.")
			t.Line("%s", s.Hint("The rollout is paused. Check the machines, secrets and labels. "+
				"Then run: pacectl rollout resume"))
		}
		if survey.RowsInDoubt {
			t.Line("%s", s.Hint(suggest.RowsAfterRecovery))
		}
	})

	switch {
	case err != nil:
		return err
	case len(survey.Behind) > 0 || len(survey.Conflicting) > 0:
		return ui.ExitStatus(config.ExitFailed)
	case absent > 0 || survey.Unapproved > 0:
		return ui.ExitStatus(config.ExitDeferred)
	}
	return nil
}
