package cli

// This file keeps the values of the fleet's secrets out of the folders that push, diff and run send to machines.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/sshkey"
	"pace-node/internal/cli/ui"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/display"
	"pace-node/internal/util/redact"
	"pace-node/internal/util/slicesx"
)

func addAllowSecretFlag(flags *pflag.FlagSet, filter *pack.Filter) {
	flags.StringArrayVar(&filter.AllowSecrets, "allow-secret", nil,
		"send the folder even if it has the value of the secret `NAME`; may be repeated")
}

// confirmHeldSecrets asks before a folder with the value of a secret is sent. asked reports whether it had to.
//
// yes is the flag --yes, which does not answer this question. A pipeline may have that flag for another reason, and
// nothing can take a password back. Without a question, the folder is refused.
func confirmHeldSecrets(
	f *session.Fleet, packed *pack.Packed, filter pack.Filter, key ssh.Signer, yes bool,
) (asked bool, _ error) {
	s := f.Session
	request := api.FingerprintRequest{Signer: ssh.FingerprintSHA256(key.PublicKey())}
	answer, err := api.GetFingerprints.Call(s.Ctx, s.Send, request)
	if err == nil && answer.Challenge != 0 {
		if request.Proof, err = (signed.KeyProof{Fleet: f.FleetID, Challenge: answer.Challenge}).Sign(key); err == nil {
			answer, err = api.GetFingerprints.Call(s.Ctx, s.Send, request)
		}
	}
	if err != nil {
		return false, err
	}

	held, err := findHeldSecrets(s, packed, filter, answer.Fingerprints)
	switch {
	case err != nil || len(held.byFile) == 0:
		return false, err
	case yes || !s.UI.Interactive():
		return false, held.refuse(s.UI)
	}
	return true, s.UI.ConfirmRisks(held.lines())
}

// previewHeldSecrets returns what confirmHeldSecrets would say. It signs nothing, so a limited login learns nothing.
func previewHeldSecrets(s *session.Session, packed *pack.Packed, options pushOptions) ([]string, error) {
	var request api.FingerprintRequest
	if key, err := sshkey.LoadKey(options.keyFile); err == nil { // A dry run needs no key.
		request.Signer = key.Fingerprint()
	}
	answer, err := api.GetFingerprints.Call(s.Ctx, s.Send, request)
	if err != nil {
		return nil, err
	}

	held, err := findHeldSecrets(s, packed, options.filter, answer.Fingerprints)
	if err != nil || len(held.byFile) == 0 {
		return nil, err
	}
	return held.lines(), nil
}

// mostHeldNamed is how many files with secrets a message names.
const mostHeldNamed = 20

// heldSecrets are the secrets whose values are in a packed folder.
type heldSecrets struct {
	packed *pack.Packed
	byFile map[string][]string // the secrets' names
}

func findHeldSecrets(
	s *session.Session, packed *pack.Packed, filter pack.Filter, all redact.Fingerprints,
) (heldSecrets, error) {
	isAllowed := func(secret redact.Fingerprint) bool { return slices.Contains(filter.AllowSecrets, secret.Name) }
	all.Secrets = slices.DeleteFunc(all.Secrets, isAllowed)
	byFile, err := packed.FindSecrets(s.Ctx, all)
	return heldSecrets{packed, byFile}, err
}

func (h heldSecrets) files() []string { return slices.Sorted(maps.Keys(h.byFile)) }

func (h heldSecrets) lines() []string {
	return append([]string{"In this folder, " + h.describe() + "."}, h.advice()...)
}

// refuse returns the error for a folder that nobody can be asked about.
func (h heldSecrets) refuse(out *ui.Console) error {
	if out.JSON { // A script sees only the error.
		return ui.UsageError(strings.Join(h.advice(), "\n"), "nothing was sent, because %s", h.describe())
	}
	fmt.Fprintln(out.Stderr, strings.Join(slicesx.Map(h.lines(), display.Sentence), "\n"))
	return ui.UsageError("Choose one of the ways above, and run it again.",
		"nothing was sent, because the folder has the value of a secret")
}

func (h heldSecrets) describe() string {
	files := h.files()
	parts := slicesx.Map(files[:min(len(files), mostHeldNamed)], func(file string) string {
		names := slicesx.Map(h.byFile[file], display.Word)
		return display.Word(file) + " has the value of the secret " + strings.Join(names, " and of ")
	})
	if len(files) > mostHeldNamed {
		parts = append(parts, "there are "+ui.Count(len(files)-mostHeldNamed, "more such file"))
	}
	return strings.Join(parts, "; ")
}

func (h heldSecrets) advice() []string {
	remove := "Each machine that gets the folder could read that. Take the value out of the folder"
	if files := h.files(); len(files) <= mostHeldNamed && !slices.ContainsFunc(files, h.isNeeded) {
		remove += ", or add " + strings.Join(slicesx.Map(files, pack.ExcludeFlag), " ")
	} else {
		remove += "."
	}

	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(h.byFile))...))))
	flags := slicesx.Map(names, func(name string) string { return display.Argument("--allow-secret=" + name) })
	return []string{
		remove,
		"If you have pushed it already, give the secret a new value.",
		fmt.Sprintf("If every machine may know the value, write \"allow-secret: [%s]\" in %s, or add %s",
			strings.Join(slicesx.Map(names, display.Word), ", "), pack.OptionsFile, strings.Join(flags, " ")),
	}
}

// isNeeded reports whether the bundle would not work without a file.
func (h heldSecrets) isNeeded(file string) bool {
	isSource := func(entry list.Entry) bool { return entry.From == file }
	isListed := h.packed.List != nil && slices.ContainsFunc(h.packed.List.Entries, isSource)
	return isListed || file == pack.OptionsFile || signed.IsScript(file)
}
