package paceyaml_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/bundle/templates"
)

func TestAnEmptyListIsStillAList(t *testing.T) {
	for text, want := range map[string]int{"": 0, "soak: 5s": 0, "files:": 1, "files: []": 1, "values:\nmachines:": 2} {
		l, err := paceyaml.ReadList([]byte(text))
		if len(l.Files) > 0 || len(l.Keys) != want || err != nil {
			t.Errorf("%q: got %v, %v", text, l, err)
		}
	}
}

const machines = `machines:
  web2: &web {labels: {role: web, rack: 07}, values: {version: 1.10}}
  Web1: {<<: *web, arch: arm64}
  lb1:
  pc7: {os: windows}
`

func TestMachinesAreSortedAndKeptAsWritten(t *testing.T) {
	l, err := paceyaml.ReadList([]byte(machines))
	got, _ := json.Marshal(l.Machines)
	want := `[{"name":"lb1"},{"name":"pc7","os":"windows"},` +
		`{"name":"Web1","labels":{"rack":"07","role":"web"},"arch":"arm64","values":{"version":1.10}},` +
		`{"name":"web2","labels":{"rack":"07","role":"web"},"values":{"version":1.10}}]`
	if string(got) != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestASlipDeepInValuesNamesItsOwnLine(t *testing.T) {
	for _, slip := range []string{"mtu: 2", "port:"} {
		_, err := paceyaml.ReadList([]byte("values:\n  net:\n    mtu: 1\n    " + slip))
		if !strings.Contains(fmt.Sprint(err), "line 4") {
			t.Errorf("%s: got %v", slip, err)
		}
	}
}

func TestValuesRefuseWordsThatOnlyLookFalse(t *testing.T) {
	tests := map[string]struct {
		text    string
		refused bool
	}{
		"shared":            {"values: {root_login: no}", true},
		"in capitals":       {"values: {root_login: OFF}", true},
		"nested":            {"values: {ssh: [{root_login: No}]}", true},
		"of a machine":      {"machines: {a: {values: {root_login: no}}}", true},
		"of an entry":       {"files: [{from: a.tmpl, to: /a, values: {root_login: off}}]", true},
		"through an alias":  {"machines: {a: {labels: &l {web: no}}, b: {values: *l}}", true},
		"in quotes":         {`values: {root_login: "no", country: 'no'}`, false},
		"false, and a word": {"values: {root_login: false, no: nothing, forward: yes}", false},
		"a label":           {"machines: {a: {labels: {web: yes, db: no}}}", false},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			if _, err := paceyaml.ReadList([]byte(test.text)); (err != nil) != test.refused {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestAMachineCannotListMoreLabelsThanTheFleetTakes(t *testing.T) {
	text := "machines:\n  a:\n    labels:\n"
	for i := range 1000 {
		text += fmt.Sprintf("      key%d: x\n", i)
	}
	if _, err := paceyaml.ReadList([]byte(text)); err == nil {
		t.Error("it was accepted")
	}
}

func TestASlipIsRefusedWithItsLine(t *testing.T) {
	bomb := "values: {a0: &a0 [x, x]"
	for i := range 60 {
		bomb += fmt.Sprintf(", a%d: &a%[1]d [*a%d, *a%[2]d]", i+1, i)
	}

	for _, text := range []string{
		"files: motd", "files: {from: motd, to: /a}", "machines:", "values: [a]", "values: {a: {{ b }}}",
		"values: {a: !secret b}", "values: &a {a: *a}", bomb + "}",
		"  ../x: {}", "  a/b: {}", `  'a\b': {}`, "  .: {}", "  nul: {}", "  a.: {}", "  -a: {}",
		`  "": {}`, "  WEB2: {}",
		"  a: role=web", "  a: {role: web}", "  a: {labels: role=web}", "  a: {labels: {role: [web, db]}}",
		"  a: {labels: {role=web: x}}", `  a: {labels: {role: ""}}`, "  a: {os: Linux}", "  a: {arch: x86_64}",
		"  a: {values: {addr: }}",
	} {
		if _, err := paceyaml.ReadList([]byte(machines + text)); !strings.HasPrefix(fmt.Sprint(err), "line 6: ") {
			t.Errorf("%.60q: got %v", text, err)
		}
	}
}

func TestAnUnknownKeyGetsTheNearestOne(t *testing.T) {
	for text, want := range map[string]string{
		"vaules: {a: 1}": "values", "file: [{to: /a}]": "files", "Machine:": "machines", "saok: 5s": "soak",
		"state_dir: /tmp": "",
	} {
		_, err := paceyaml.ReadOptions([]byte(text), []string{"canary", "soak"})
		if unknown, _ := errors.AsType[paceyaml.UnknownKeyError](err); unknown.Nearest != want {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func FuzzPaceYAML(f *testing.F) {
	f.Add("files:\n- {from: a, to: /a, only: [role=web, birch], keep: true, " +
		"values: &v {a: [1.10, 0640, {b: true}]}}\n" +
		"- {link: b, to: /b, absent: false, values: *v, then: x}")
	f.Add("soak: 5s\nexclude: [a, b]\nvalues: {a: [b, 1]}\n" + machines)
	f.Add("files: [{values: &a {a: *a}}]")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = paceyaml.ReadOptions([]byte(text), []string{"soak", "exclude"})
		written, _ := paceyaml.ReadList([]byte(text))
		for _, entry := range written.Files {
			if entry.Line < 1 || (entry.Values != nil && !json.Valid(entry.Values)) {
				t.Errorf("got %+v", entry)
			}
		}

		// A machine must accept whatever the workstation accepts.
		encoded, _ := json.Marshal(list.List{Values: written.Values, Machines: written.Machines})
		decoded, err := list.Decode(encoded)
		if err == nil {
			_, err = templates.NewRenderer(decoded)
		}
		if err != nil {
			t.Errorf("%s: %v", encoded, err)
		}
		for _, m := range written.Machines {
			isFileName := filepath.IsLocal(m.Name) && filepath.Base(m.Name) == m.Name
			if _, found := decoded.Find(m.Name); !found || !isFileName {
				t.Errorf("got the name %q", m.Name)
			}
		}
	})
}
