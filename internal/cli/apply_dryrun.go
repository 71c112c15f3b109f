package cli

import (
	"encoding/json"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
)

// tryHelper runs "apply --dry-run". It shows what the helper answers for m, and does not store that.
// on names the voter whose copy to test, or is empty.
func tryHelper(s *session.Session, f *session.Fleet, m member, on string) error {
	trial := api.HelperTrial{ID: m.ID}
	if on != "" {
		voter, err := s.Find(on)
		if err != nil {
			return err
		}
		trial.Voter = voter.ID
	}

	run, err := session.Call(s, api.TryHelper, trial)
	if err != nil {
		return err
	}
	run.ChangesUnknown = areChangesUnknown(run)
	return s.UI.Print(run, func(t *ui.Text) {
		t.Line("The helper on %s answered in %d ms. Its answer was not stored.", run.Leader, run.TookMS)
		if on == "" && f.Helper != nil && len(f.Helper.Copies) > 1 {
			t.Line("To test another voter's copy, add --on=VOTER.")
		}
		printAnswerChanges(t, run, f.Name(m))
		t.Line("\nInput   %s\nOutput  %s", string(run.Input), string(run.Output))
	})
}

// areChangesUnknown reports whether the answer delivers values, but nobody has compared them with the machine's.
// A leader with an earlier version sends no changes, and does not say that they are unknown.
func areChangesUnknown(run *api.HelperPreview) bool {
	var answer struct{ Defer, Shutdown bool }
	_ = json.Unmarshal(run.Output, &answer) // An unreadable answer may deliver values.
	return run.Changes == nil && !answer.Defer && !answer.Shutdown
}

// printAnswerChanges says which settings and files the answer would change on the machine with this name.
func printAnswerChanges(t *ui.Text, run *api.HelperPreview, name string) {
	changes := run.Changes
	switch {
	case run.ChangesUnknown:
		t.Line("\nTo see what would change, upgrade pace-node on %s and on the leader.", name)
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
