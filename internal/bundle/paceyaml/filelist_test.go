package paceyaml_test

import (
	"encoding/json"
	"testing"

	"pace-node/internal/bundle/paceyaml"
)

func TestAnEmptyListIsStillAList(t *testing.T) {
	for text, want := range map[string]bool{"": false, "soak: 5s": false, "files:": true, "files: []": true} {
		entries, found, err := paceyaml.ReadFileEntries([]byte(text))
		if len(entries) > 0 || found != want || err != nil {
			t.Errorf("%q: got %v, %v, %v", text, entries, found, err)
		}
	}
	for _, text := range []string{"files: motd", "files: {from: motd, to: /a}", "files: []\nfiles: []"} {
		if _, _, err := paceyaml.ReadFileEntries([]byte(text)); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func FuzzReadFileEntries(f *testing.F) {
	f.Add("files:\n- {from: a, to: /a, only: [role=web, birch], keep: true, " +
		"values: &v {a: [1.10, 0640, {b: true}]}}\n" +
		"- {link: b, to: /b, absent: false, values: *v, then: x}")
	f.Add("files: [{values: &a {a: *a}}]")
	f.Fuzz(func(t *testing.T, text string) {
		entries, _, _ := paceyaml.ReadFileEntries([]byte(text))
		for _, entry := range entries {
			if entry.Line < 1 || (entry.Values != nil && !json.Valid(entry.Values)) {
				t.Errorf("got %+v", entry)
			}
		}
	})
}
