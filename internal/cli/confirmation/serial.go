package confirmation

// This file finds the serial that a new confirmation must exceed, because machines obey the highest one.

import (
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
)

// highestOther returns the confirmation in a survey that has the highest serial. Its Serial is the one that counts.
// Forged confirmations do not count, and neither does the one that c has sent last.
func (c *Confirmer) highestOther(survey *api.RecoverySurvey) (highest signed.Confirmation) {
	for _, document := range survey.Confirmations {
		other, err := signed.ReadConfirmation(document)
		isOwn := other.Key == c.Voter.String() && other.Serial == c.serial
		if err != nil || other.Fleet != c.fleetID || isOwn {
			continue
		}

		other.Serial = c.trust().Serial(other)
		if other.Serial > highest.Serial {
			highest = other
		}
	}
	return highest
}

// highestSerial returns the serial that a new confirmation must exceed.
// A serial is normally the signing time, so it can be in the future if a signer's clock was ahead.
//
// The result is at most c.ceiling. Say this workstation has missed the removal of mallory's key, and her machine shows
// a confirmation with almost the highest possible serial. If the operator signed above that, no later one could win.
func (c *Confirmer) highestSerial(survey *api.RecoverySurvey) int64 {
	return min(c.highestOther(survey).Serial, c.ceiling)
}

// noteFarFuture tells the operator, once, about a confirmation that this command will not outrank.
func (c *Confirmer) noteFarFuture(survey *api.RecoverySurvey) {
	other := c.highestOther(survey)
	if other.Serial <= c.ceiling || c.noted {
		return
	}
	c.noted = true

	c.session.UI.Note("%s has signed a confirmation that is dated over a year ahead. Yours does not outrank it "+
		"on machines that have saved it, and still trust that key. If the key was stolen, remove it from the fleet",
		other.Signer)
	if nextDay := time.Unix(other.Serial, 0).UTC().AddDate(0, 0, 1); nextDay.Year() <= 9999 {
		c.session.UI.Note("if only that signer's clock was wrong, run this command again with --max-date=%s",
			nextDay.Format(time.DateOnly))
	}
}
