package inventory

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/terms"
)

type texts = map[string]string

// everything returns a fleet in which no row is known to equal the file's.
func everything(table Table, machines ...api.MachineRow) (stored Stored) {
	stored.Machines = machines
	for i := range table.Lines {
		stored.Unmatched = append(stored.Unmatched, i)
	}
	return stored
}

func compare(t *testing.T, table Table, stored Stored, unattended bool) Plan {
	t.Helper()
	plan, err := Compare(table, stored, unattended)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

func TestWhichMachineGetsARow(t *testing.T) {
	const (
		plain    = "name,password\nvault,x\n"
		labeled  = "name,labels.role,password\nvault,db,x\n"
		withID   = "name,id,password\nvault,b,x\n"
		nobody   = ""
		first    = true
		withYes  = true
		byPerson = "a, if a person confirms"
	)
	vault := api.MachineRow{ID: "a", Name: "Vault"}
	invited := api.MachineRow{ID: "a", Name: "vault", Labels: texts{"role": "db"}}
	renamed := api.MachineRow{ID: "a", Name: "vault", Labels: texts{"role": "db"}, Renamed: true}
	twin := api.MachineRow{ID: "b", Name: "vault", Labels: texts{"role": "db"}}
	owner := api.MachineRow{ID: "c", Name: "safe", Renamed: true, Row: fleet.Row{Name: "vault"}}
	kiosk := api.MachineRow{ID: "a", Name: "vault", Row: fleet.Row{Name: "kiosk"}}

	for name, c := range map[string]struct {
		file              string
		machines          []api.MachineRow
		first, unattended bool
		want              string
	}{
		"the first inventory goes by name":  {plain, []api.MachineRow{vault}, first, withYes, "a"},
		"later, a name is not enough":       {plain, []api.MachineRow{vault}, !first, withYes, nobody},
		"nor are labels that it would get":  {labeled, []api.MachineRow{vault}, !first, withYes, nobody},
		"nor are labels that the row lacks": {plain, []api.MachineRow{invited}, !first, withYes, nobody},
		"the row's labels are enough":       {labeled, []api.MachineRow{invited}, !first, withYes, "a"},
		"a person can confirm":              {plain, []api.MachineRow{vault}, !first, !withYes, byPerson},
		"never a renamed machine":           {labeled, []api.MachineRow{renamed}, !first, !withYes, nobody},
		"a renamed one blocks no other":     {labeled, []api.MachineRow{renamed, twin}, !first, withYes, "b"},
		"never one of two":                  {labeled, []api.MachineRow{invited, twin}, first, !withYes, nobody},
		"never one with another row":        {plain + "kiosk,\n", []api.MachineRow{kiosk}, !first, !withYes, nobody},
		"a row stays with its machine":      {labeled, []api.MachineRow{invited, owner}, !first, !withYes, "c"},
		"an id chooses":                     {withID, []api.MachineRow{vault, twin}, !first, withYes, "b"},
		"an id moves a row":                 {withID, []api.MachineRow{twin, owner}, !first, withYes, "b"},
		"an id rules out the name":          {withID, []api.MachineRow{vault}, first, withYes, nobody},
	} {
		t.Run(name, func(t *testing.T) {
			table := parse(t, c.file)
			stored := everything(table, c.machines...)
			stored.First = c.first
			plan := compare(t, table, stored, c.unattended)

			got := nobody
			for _, edit := range plan.Edits {
				if edit.Line.Name == "vault" && edit.ByPerson {
					got += byPerson
				} else if edit.Line.Name == "vault" {
					got += edit.Machine.ID
				}
			}
			if got != c.want || (got == nobody && len(plan.Unbound) == 0) {
				t.Errorf("the row goes to %q, want %q; unbound: %v", got, c.want, plan.Unbound)
			}
		})
	}
}

func TestFileThatWouldTakeARowByMistakeIsRefused(t *testing.T) {
	birch := api.MachineRow{ID: "a", Name: "birch", Row: fleet.Row{Name: "birch"}, Labels: texts{}}
	for i := range 16 {
		birch.Labels[fmt.Sprint("key", i)] = "x"
	}
	for name, file := range map[string]string{
		"a typo in an id":          "name,id\nbirch,z\n",
		"two rows for one machine": "name,id\nbirch,\ncedar,a\n",
		"one label too many":       "name,labels.role\nbirch,db\n",
	} {
		table := parse(t, file)
		if _, err := Compare(table, everything(table, birch), false); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func TestInterruptedMoveOfARowIsFinished(t *testing.T) {
	var stored Stored // The machine b has the line already, so the leader leaves it out.
	stored.Machines = []api.MachineRow{{ID: "a", Name: "old", Row: fleet.Row{Name: "vault"}}}
	plan := compare(t, parse(t, "name,id\nvault,b\n"), stored, true)
	if len(plan.Edits) != 1 || plan.Edits[0].Machine.ID != "a" || plan.Edits[0].Line.Exists() {
		t.Errorf("the old machine does not lose the row: %+v", plan.Edits)
	}
}

func TestRemovedLabelOfARowWithoutANameIsALoss(t *testing.T) {
	table := parse(t, "name,labels.role\nbirch,web\n")
	labels := texts{"role": "db"}
	forged := api.MachineRow{ID: "a", Name: "vault", Labels: labels, Row: fleet.Row{Labels: labels}}
	if plan := compare(t, table, everything(table, forged), true); len(plan.Losses) == 0 {
		t.Errorf("--yes would sign these edits without --prune: %+v", plan.Edits)
	}
}

func TestOnlyTheStoredRowsLabelsAreRemoved(t *testing.T) {
	birch := api.MachineRow{
		ID: "a", Name: "birch", Labels: texts{"role": "from-invite", "rack": "7", "env": "by-hand"},
		Row: fleet.NewRow("birch", texts{"rack": "7", "env": "prod"}, nil),
	}
	table := parse(t, "name,labels.role,labels.rack,labels.env\nbirch,,,prod\n")
	got := compare(t, table, everything(table, birch), true).Edits[0].Labels
	if diff := cmp.Diff(fleet.LabelEdit{Assign: texts{"env": "prod"}, Remove: []string{"rack"}}, got); diff != "" {
		t.Error(diff)
	}
}

func TestWhatAnIncompleteFileWouldRemoveIsALoss(t *testing.T) {
	birch := api.MachineRow{
		ID: "a", Name: "birch", Labels: texts{"role": "db"},
		Row: fleet.NewRow("birch", texts{"role": "db"}, texts{"port": "1"}),
	}
	other := api.MachineRow{ID: "b", Name: "other"}
	for file, want := range map[string]int{
		"name,labels.role,port\nbirch,db,1\nlater,,\n":       0,
		"name,labels.role,port\nbirch,web,\nlater,,2\n":      0, // An emptied value is an edit.
		"name,labels.role,port\nbirch,db,\nlater,,\n":        1, // An emptied column is not.
		"name,labels.role,port\nbirch,,1\nlater,db,\n":       1,
		"name,labels.role,port\nbirch,db,1\n":                1,
		"name,labels.role,port\nlater,,\n":                   1,
		"name,labels.role,port\nbirch,,1\nlater,,\n":         1,
		"name,port\nbirch,1\nlater,\n":                       1,
		"name,labels.role\nbirch,db\nlater,\n":               1,
		"name,labels.role,port,id\nbirch,db,1,b\nlater,,,\n": 1,
		"name\n": 2,
	} {
		table := parse(t, file)
		stored := everything(table, birch, other)
		stored.Waiting = []string{"later"}
		if losses := compare(t, table, stored, true).Losses; len(losses) != want {
			t.Errorf("%q loses %q, want %d", file, losses, want)
		}
	}
}

func TestEqualFileIsStoredOnlyIfTheFleetNeedsThat(t *testing.T) {
	table := parse(t, "name,port\nbirch,1\nlater,2\n")
	stored := everything(table, api.MachineRow{ID: "a", Name: "birch", Row: table.Lines[0].Row, LacksRow: true})
	stored.Waiting = []string{"later"}
	if plan := compare(t, table, stored, true); plan.MustStore || len(plan.Lacking) != 1 || len(plan.Unbound) != 1 {
		t.Errorf("the same file gives %+v", plan)
	}

	stored.Unfinished = true
	if plan := compare(t, table, stored, true); !plan.MustStore || len(plan.Edits) != 0 {
		t.Errorf("after an interruption, it gives %+v", plan)
	}
	stored.InDoubt = true
	if plan := compare(t, table, stored, true); len(plan.Edits) != 1 {
		t.Errorf("after a recovery, it gives %+v", plan)
	}
}

func TestEveryBatchFitsIntoACommand(t *testing.T) {
	escaped := func(n int) string { return `"` + strings.Repeat(`""`, n) + `"` }
	for name, cells := range map[string]func(i int) string{
		"small rows":     func(int) string { return "x,1" },
		"large rows":     func(int) string { return escaped(500) + "," + escaped(fleet.MaxRow/2-5) },
		"unique labels":  func(i int) string { return fmt.Sprint(i, ",1") },
		"without labels": func(int) string { return "," + strings.Repeat("<", 300) },
	} {
		t.Run(name, func(t *testing.T) {
			const count = 600
			file := []string{"name,labels.role,v"}
			var machines []api.MachineRow
			for i := range count {
				m := api.MachineRow{ID: fmt.Sprintf("%064d", i), Name: fmt.Sprintf("%0*d", 1+i%255, i), Turn: i % 2}
				machines = append(machines, m)
				file = append(file, m.Name+","+cells(i))
			}
			table := parse(t, strings.Join(file, "\n"))
			stored := everything(table, machines...)
			stored.First = true
			plan := compare(t, table, stored, true)

			groups := plan.Groups()
			for i := range groups {
				signLike(t, &groups[i])
			}
			var turns []int
			batches := plan.Batches(groups)
			for i, batch := range batches {
				checkFits(t, batch, groups)
				if isLast := i == len(batches)-1; isLast != (batch.Part == fleet.LastRows) {
					t.Errorf("batch %d of %d is the part %q", i+1, len(batches), batch.Part)
				}
				var inBatch []int
				for id := range batch.Rows {
					inBatch = append(inBatch, int(id[63]-'0')%2)
				}
				turns = append(turns, slices.Sorted(slices.Values(inBatch))...)
			}
			if len(turns) != count || !slices.IsSorted(turns) {
				t.Errorf("%d rows are sent, in the turns %v", len(turns), turns)
			}
		})
	}
}

// signLike gives a group a request that is as large as a signed one, with an RSA key's signature.
func signLike(t *testing.T, group *Group) {
	if len(group.Labels.Keys()) == 0 {
		return
	}
	var names []string
	for _, edit := range group.Edits {
		names = append(names, edit.Line.Name)
	}
	document := fmt.Sprintf("%q %q %q %s", group.Labels.Machines, names, group.Labels.Assign,
		strings.Repeat("s", 2<<10))
	if len(document) > terms.MaxSignedLabels {
		t.Fatalf("a signed change has %d bytes", len(document))
	}
	group.Request = &api.LabelRequest{Signed: document}
}

// checkFits builds a batch's command as the leader does. Each relabeled machine must have its row in the same batch.
func checkFits(t *testing.T, batch api.RowsRequest, groups []Group) {
	rows := fleet.SetRows{Part: batch.Part, Command: fleet.MaxChangeNumber, AddNames: batch.AddNames, Rows: batch.Rows}
	for _, request := range batch.Labels {
		at := slices.IndexFunc(groups, func(g Group) bool { return g.Request.Signed == request.Signed })
		edit := groups[at].Labels
		change := &fleet.LabelChange{Signed: request.Signed, Serial: 1 << 32, Signer: strings.Repeat("s", 50),
			Writes: edit.Keys()}
		rows.Labels = append(rows.Labels, fleet.Label{LabelEdit: edit, LabelChange: change, ResendTo: edit.Machines})
		if slices.ContainsFunc(edit.Machines, func(id string) bool { return !batch.Rows[id].Exists() }) {
			t.Error("a machine gets its labels without its row")
		}
	}
	if _, err := fleet.NewCommand(rows, strings.Repeat("k", 64), 1<<32).EncodeFor(fleet.Format); err != nil {
		t.Error(err)
	}
}
