package selector_test

import (
	"strings"
	"testing"

	"pace-node/internal/format/selector"
	"pace-node/internal/planner"
)

func TestMatches(t *testing.T) {
	machine := selector.Machine{
		ID:     "n1",
		Labels: map[string]string{"role": "db", "site": "lab", "status": "new"},
		States: []string{"online", "learner", "needs reboot"},
	}
	for words, want := range map[string]bool{
		"": false, "n1": true, "n2": false, "n2 n1": true,
		"role=db": true, "role=web": false, "room=": false, "role=web role=db": true,
		"role=db site=lab": true, "role=db site=edge": false, "role=web n1": true, "n2 role=db": true,
		"needs-reboot": true, "failed": false, "failed needs-reboot": true, "online voter": false,
		"role=db voter": false, "status=new offline": false,
		"all": true, "all n2": true, "all role=db": true, "all role=web": false,
	} {
		if selector.Matches(strings.Fields(words), machine) != want {
			t.Errorf("%q: want %v", words, want)
		}
	}
}

func TestMachineCannotPassAFilterByItsID(t *testing.T) {
	if selector.Matches([]string{"voter"}, selector.Machine{ID: "voter"}) {
		t.Error("the id counts as a state")
	}
}

func TestEveryConfigurationStateSelects(t *testing.T) {
	for _, state := range planner.StateNames[planner.UpToDate:] {
		if !selector.Matches([]string{state}, selector.Machine{States: []string{state}}) {
			t.Errorf("%q selects nothing: add it to stateGroups", state)
		}
	}
}

func TestSplitDropsWhatNobodyCanSee(t *testing.T) {
	for typed, want := range map[string]string{
		"role=db ": "role=db", " role= db\r": "role=db", "role = db env\u00a0= prod": "role=db|env=prod",
		"site=New York ": "site=New York", "site=Malmo\u0308": "site=Malmö", "birch\t": "birch",
		"role= env=prod": "role=|env=prod", "dn=dc=example": "dn=dc=example", "note=a = b": "note=a = b",
	} {
		if got := strings.Join(selector.Split(typed), "|"); got != want {
			t.Errorf("%q: got %q", typed, got)
		}
	}
}
