package bundletest

import (
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
)

// LabelChange returns what "pacectl label SELECTOR CHANGES..." signs, if the fleet answers with one machine's id.
// Each change is KEY=VALUE or KEY-.
func LabelChange(fleetID, id string, serial int64, selector string, changes ...string) signed.LabelChange {
	edit := fleet.LabelEdit{Machines: []string{id}, Assign: map[string]string{}}
	for _, word := range changes {
		if key, value, assigns := strings.Cut(word, "="); assigns {
			edit.Assign[key] = value
		} else {
			edit.Remove = append(edit.Remove, strings.TrimSuffix(word, "-"))
		}
	}
	return signed.LabelChange{Fleet: fleetID, Serial: serial, LabelEdit: edit, Selector: []string{selector}}
}

// Labels returns a signed change of labels.
func (k Key) Labels(t testing.TB, change signed.LabelChange) string {
	document, err := change.Sign(k.Signer)
	check(t, err)
	return document
}

// Secret returns the signed file of a secret for the machines that to selects.
func (k Key) Secret(t testing.TB, fleetID, name string, serial int64, value string, to ...string) string {
	document, err := signed.SignSecret(fleetID, name, serial, []byte(value), to, k.Signer)
	check(t, err)
	return document
}
