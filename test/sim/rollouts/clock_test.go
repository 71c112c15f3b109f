package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/planner"
)

// The clocks were ahead when birch got its value, and the restored fleet does not know that date.
func TestSecretSetAfterAWrongClockAndARestoreIsNeverSkipped(t *testing.T) {
	runWithSecrets(t, 1, 1, func(s *safe) {
		alder, birch := s.hosts[0], s.hosts[1]
		backup := alder.Backup()
		setAt := func(at time.Time, value string) {
			document := s.key.Secret(t, s.leader().View().FleetID(), "password", at.Unix(), value, birch.ID())
			s.Must(s.leader().Do(api.SetSecret.With(api.SecretRequest{Signed: document})))
		}
		rightTime := time.Now()
		s.wait(time.Minute)
		setAt(time.Now(), first)
		s.wantSeen(birch, first)

		s.restore(backup, birch)
		setAt(rightTime, second)
		s.resume()
		s.Contains(s.wantState(planner.Blocked, birch), "secret set password")

		s.wait(time.Second)
		setAt(time.Now(), second)
		s.wantSeen(birch, second)
		s.wantState(planner.UpToDate, birch)
	})
}
