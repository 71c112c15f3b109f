package cli

import (
	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
)

// tryHelper runs "apply --dry-run". It shows what the leader's helper answers for m, and does not store that.
func tryHelper(s *session.Session, f *session.Fleet, m member) error {
	run, err := session.Call(s, api.TryHelper, api.MachineRef{ID: m.ID})
	if err != nil {
		return err
	}
	return s.UI.Print(run, func(t *ui.Text) {
		t.Line("The helper answered in %d ms on the leader, %s. Its answer was not stored.", run.TookMS, run.Leader)
		if f.View.VotersTotal > 1 {
			t.Line("The helpers of the other voters were not tested. To test one, first run: %s",
				s.Hint("pacectl promote VOTER --leader"))
		}
		t.Line("\nInput   %s\nOutput  %s", string(run.Input), string(run.Output))
	})
}
