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
		printAnswerChanges(t, run, f.Name(m))
		t.Line("\nInput   %s\nOutput  %s", string(run.Input), string(run.Output))
	})
}

// printAnswerChanges says which settings and files the answer would change on the machine with this name.
func printAnswerChanges(t *ui.Text, run *api.HelperPreview, name string) {
	changes := run.Changes
	switch {
	case run.ChangesUnknown:
		t.Line("\n%s cannot tell what would change, because its pace-node is too old. Upgrade it to see that.", name)
		return
	case changes == nil:
		t.Line("\nThis answer delivers no values, so %s would keep its settings and files.", name)
		return
	case len(changes.List) == 0 && changes.More == 0:
		t.Line("\nNo setting or file would change on %s.", name)
		return
	case changes.First:
		t.Line("\n%s has no intact answer from this fleet, so all of this one is new:", name)
	default:
		t.Line("\nThis would change on %s:", name)
	}

	for _, change := range changes.List {
		t.Line("  %-7s  %-7s  %s", change.Action, change.Kind, change.Name)
	}
	if changes.More > 0 {
		t.Line("  and %d more", changes.More)
	}
}
