package cli

import (
	"cmp"
	"fmt"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/signed"
)

// showSigner is how people see a signer: "alice (SHA256:b3S9mdr+)". Anybody can choose a name, so the start of the
// fingerprint always follows. Lists of keys and errors have the whole fingerprint.
func showSigner(name, fingerprint string) string {
	const shown = len("SHA256:") + 8
	if name == "" {
		return fingerprint
	}
	return fmt.Sprintf("%s (%.*s)", name, shown, fingerprint)
}

// signerNames maps the fingerprints of signing keys to their owners' names.
type signerNames struct {
	listed map[string]string // from the signer list, by fingerprint
	pushes []api.Pushed      // their authors give names to the keys that are not in the list
}

// signerNames asks the fleet for the names of its signers, also of removed ones. They are for display only.
func (a *app) signerNames(f *fleet) signerNames {
	names := signerNames{listed: map[string]string{}, pushes: f.pushes()}
	if a.json || f.leaderless() {
		return names
	}
	stored, err := fetch(a, api.GetSigners)
	if err != nil {
		return names // The fingerprints still say who signed.
	}

	chain, _ := signed.ParseChain(f.FleetID, stored.Versions)
	for _, list := range chain {
		for _, key := range list.Keys {
			names.listed[key.Fingerprint()] = key.Comment
		}
	}
	return names
}

// show describes a signer. author is the name in the signed document, if it has one.
func (n signerNames) show(fingerprint, author string) string {
	return showSigner(cmp.Or(n.listed[fingerprint], author, n.authorOf(fingerprint)), fingerprint)
}

// authorOf returns the name in a key's newest push, or "".
func (n signerNames) authorOf(fingerprint string) string {
	if at := slices.IndexFunc(n.pushes, func(push api.Pushed) bool { return push.Signer == fingerprint }); at >= 0 {
		return n.pushes[at].Author
	}
	return ""
}
