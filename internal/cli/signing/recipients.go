package signing

// A secret's selector says which machines get the secret, as in --to=role=db. If "pacectl secret set" has no --to, the
// new value keeps the earlier selector. A hacked voter could name any selector, so the workstation takes the selector
// only from a document that a trusted key has signed.

import (
	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/slicesx"
	"pace-node/internal/util/suggest"
)

// SignedRecipients returns the selector that an operator last typed for a secret. "Recipients" is another word for that
// selector. known is the voter's list of secrets, which is not verified. own is the key that will sign the new value.
func SignedRecipients(
	s *session.Session, f *session.Fleet, known *api.SecretList, name string, own ssh.PublicKey,
) ([]string, error) {
	stored := slicesx.Filter(known.Secrets, func(s api.SecretStatus) bool { return s.Name == name })
	if len(stored) == 0 {
		return nil, ui.Refusal(api.CodeRefusedByRule, "Say which machines get it, such as --to=role=db.",
			"the secret is new, and selects no machine")
	}
	trusted, err := trustedSigners(s, f, own)
	if err != nil {
		return nil, err
	}
	state, err := workstation.Load()
	if err != nil {
		return nil, err
	}

	var proof signed.Recipients
	signer, err := signed.VerifyDocument(signed.RecipientsNamespace, []byte(stored[0].Recipients), &proof)
	// A key that is limited to some machines may not sign secrets, so only the unlimited keys count.
	isTrusted := err == nil && signed.IndexKey(signed.Unlimited(trusted), signer) >= 0
	isForThisSecret := proof.Fleet == f.FleetID && proof.Name == name

	// A hacked voter could also offer an older selector with a valid signature. Serials are timestamps.
	lastSignedHere := state.Fleets[f.FleetID].SelectorSerials[name]
	isCurrent := isForThisSecret && proof.Serial >= lastSignedHere
	if isTrusted && isCurrent {
		return proof.To, nil
	}

	// Show the voter's unverified selector only as a suggestion, which the operator must check and type again.
	return nil, ui.Refusal(api.CodeUnverifiedRecipients,
		"Say which machines get it. Check --to against what you know, and run: "+suggest.SetSecret(name, stored[0].To),
		"nothing was set, because the secret's selector is outdated, or signed with a key that you do not trust")
}

// RememberRecipients makes this workstation refuse the secret's earlier selectors.
// It does nothing if pacectl talks to the node on its own machine, and not to a voter over ssh.
func RememberRecipients(s *session.Session, typed signed.Recipients) error {
	if s.Via.Host == "" {
		return nil
	}
	return workstation.Update(func(state *workstation.State) error {
		known := state.Fleets[typed.Fleet]
		if known.SelectorSerials == nil {
			known.SelectorSerials = map[string]int64{}
		}
		known.SelectorSerials[typed.Name] = typed.Serial
		state.Fleets[typed.Fleet] = known
		return nil
	})
}
