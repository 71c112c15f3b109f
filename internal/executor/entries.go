package executor

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/system/process"
)

// This file writes the texts of the journal, which is the history that "pacectl history" shows. The journal has one
// entry for each attempt, and one for each run: a command from "pacectl run".

// MaxCarried limits Request.Carried. More changes would not fit into the text of an Entry anyway.
const MaxCarried = 32

// maxMessage limits a push's message in an Entry, in bytes. That leaves room for the attempt's other changes.
const maxMessage = 100

// PushName returns a name such as "push #43".
func PushName(number int) string {
	if number <= 0 {
		return "a push"
	}
	return fmt.Sprint("push #", number)
}

// Failure says why an attempt failed, and which push the machine has now.
func (s *Status) Failure() string {
	if s.Unreverted != "" {
		return s.describeRevert() + "; these files stay as it has left them: " + s.Unreverted
	}
	return s.describeRevert()
}

func (s *Status) describeRevert() string {
	// Serial is the version number of the failed bundle. Current is that of the last bundle that succeeded.
	revertedToSameBundle := s.Reverted && s.Current == s.Serial

	switch {
	case s.BeforeApply:
		return s.Error + " (nothing was changed)"
	case s.Repair:
		return s.Error + " (during a repair, so nothing was reverted)"
	case s.RevertError != "":
		return s.Error + " (reverting failed: " + s.RevertError + ")"
	case revertedToSameBundle && s.ReplacesSecret:
		return s.Error + " (reverted to the previous secrets)"
	case revertedToSameBundle:
		return s.Error + " (the same bundle was applied again)"
	case s.Reverted && s.Current != 0 && s.PreviousPush > 0:
		return fmt.Sprintf("%s (reverted to #%d)", s.Error, s.PreviousPush)
	case s.Reverted:
		return s.Error + " (reverted)"
	}
	return s.Error + " (nothing to revert to)"
}

// latestEntry returns the entry of the attempt in s.Status, with its result so far.
func (s *state) latestEntry() (entry storedEntry, found bool) {
	entry = storedEntry{Entry: s.Entry, Fleet: s.Status.Fleet}
	switch status := &s.Status; status.Phase {
	case Applied:
		entry.Outcome = OutcomeSucceeded
		entry.Result = fmt.Sprint("applied in ", time.Duration(status.Seconds)*time.Second)
	case Failed:
		entry.Outcome = OutcomeFailed
		entry.Result = "failed: " + status.Failure()
	case Deferred, NeedsReboot:
		entry.Outcome = OutcomeDeferred
		entry.Result = string(status.Phase) + ": " + status.Error
	default:
		entry.Outcome = OutcomeRunning
		entry.Result = string(status.Phase)
	}

	if s.Status.Rebooted {
		entry.Result += ", rebooted"
	}
	return entry, s.Entry.Attempt != 0
}

// closeLatest copies the previous attempt's result from old to the journal.
// The latest attempt's result is kept only in the state, which the caller is about to replace.
func (a *applier) closeLatest(old state) {
	if ended, found := old.latestEntry(); found {
		a.writeEntry(ended)
	}
}

// describeAttempt returns the entry of a new attempt. The entry's result is a placeholder: it shows only if the state,
// which has the real result, is lost.
//
// The carried changes come from the leader, and are not signed.
// So the entry names only the secrets and labels that this machine has verified itself, with their real signers.
func (a *applier) describeAttempt(s state, carried []terms.Change) Entry {
	bundle := s.Trying
	// If one of these files is unreadable, the entry only says less. The attempt does not fail because of that.
	keys, _ := a.home.Keys()
	labels, _ := a.home.readLabels()

	var words, signers []string
	add := func(word, signer string) {
		words = append(words, word)
		signers = append(signers, signer)
	}
	for _, change := range carried[:min(len(carried), MaxCarried)] {
		secret, holdsSecret := bundle.Secrets[change.Name]
		labelSigner := lastSigner(labels.Serials[change.Name], keys)
		matchesOwnLabel := change.Value == s.Status.Labels.Assigned[change.Name] // Both are "" after a removal.

		switch {
		case change.Kind == terms.OfSecret && holdsSecret:
			add("secret "+change.Name, secret.Signer)
		case change.Kind == terms.OfSecretRemoval && !holdsSecret && terms.CheckSecretName(change.Name) == nil:
			// No signature covers the name of a removed secret, so show it only if it is a valid name.
			add("removed secret "+change.Name, "")
		case change.Kind == terms.OfLabel && matchesOwnLabel && change.Value != "":
			add("label "+change.Name+"="+change.Value, labelSigner)
		case change.Kind == terms.OfLabel && matchesOwnLabel && labelSigner != "":
			// Without a signer, this machine has no proof that the label was ever set or removed.
			add("removed label "+change.Name, labelSigner)
		case change.Kind == terms.OfApply:
			add("pacectl apply", "")
		case change.Kind == terms.OfUpgrade:
			add("upgrade of pace-node", "")
		}
	}

	// Name the push first if it is new or repaired, or if there is no other cause. The machine decides by itself
	// whether the bundle is new, so the leader cannot hide a push behind another cause.
	isNew := s.LastGood == nil || s.LastGood.Serial != bundle.Serial
	if isNew || s.Status.Repair || len(words) == 0 {
		push := describePush(bundle)
		if s.Status.Repair {
			push = "repair with " + push
		}
		words = slices.Insert(words, 0, push)
		signers = slices.Insert(signers, 0, bundle.Signer)
	}
	return Entry{
		Attempt: bundle.Attempt, At: time.Now().Unix(), What: CleanWhat(strings.Join(words, "; ")), Push: bundle.Push,
		Signers: a.nameSigners(signers...), Outcome: OutcomeUnknown, Result: "its result is lost",
	}
}

// describeAdoption returns the entry of a push that has the files which the machine already runs.
func (a *applier) describeAdoption(number int64, b *unpacked) storedEntry {
	return storedEntry{Fleet: b.Fleet, Entry: Entry{
		Attempt: number, At: time.Now().Unix(), What: describePush(b), Push: b.Push, Signers: a.nameSigners(b.Signer),
		Outcome: OutcomeSucceeded, Result: "same files, so no script ran",
	}}
}

func describePush(b *unpacked) string {
	name := PushName(b.Push)
	if b.Origin.Restores != 0 {
		name += fmt.Sprint(", back to #", b.Origin.Restores)
	}
	if b.Origin.Message == "" {
		return name
	}
	return name + ": " + shorten(b.Origin.Message, maxMessage)
}

// lastSigner returns the fingerprint of the trusted key that has signed a label last, or "".
// serials maps each key's fingerprint to the serial of its latest signature for that label. A later serial is higher.
func lastSigner(serials map[string]int64, keys []signed.Key) (last string) {
	for _, key := range keys {
		if fingerprint := key.Fingerprint(); serials[fingerprint] > serials[last] {
			last = fingerprint
		}
	}
	return last
}

// nameSigners returns each trusted key among fingerprints once.
func (a *applier) nameSigners(fingerprints ...string) (signers []Signer) {
	keys, _ := a.home.Keys()
	for i, fingerprint := range fingerprints {
		at := signed.IndexKey(keys, fingerprint)
		isRepeat := slices.Contains(fingerprints[:i], fingerprint)
		if at >= 0 && !isRepeat {
			signers = append(signers, Signer{Fingerprint: fingerprint, Name: keys[at].Comment})
		}
	}
	return signers
}

// describeCommand returns the entry of a run that starts now.
// The entry shows the command line, with private keys and the values of this machine's secrets masked.
func (a *applier) describeCommand(number int64, c signed.Command, signer string) storedEntry {
	secrets := a.home.HeldSecrets()
	words := make([]string, len(c.Argv))
	for i, word := range c.Argv {
		withoutPrivateKeys := process.Redact(word)
		words[i] = string(process.MaskFrom([]byte(withoutPrivateKeys), 0, secrets))

		hasOddCharacters := signed.OneLine(word) != word // such as a tab or a line break
		needsQuotes := word == "" || hasOddCharacters || strings.ContainsAny(word, ` "`)
		if needsQuotes {
			words[i] = strconv.Quote(words[i])
		}
	}

	what := "run: " + strings.Join(words, " ")
	if c.Diff {
		what = fmt.Sprintf("diff with the folder %.12s", c.Folder.SHA256)
	}

	return storedEntry{Fleet: c.Fleet, RunID: c.ID, IsDiff: c.Diff, Entry: Entry{
		Attempt: number, At: time.Now().Unix(), What: what,
		Signers: a.nameSigners(signer), Run: c.Digest(signer),
	}}
}

// describeRun returns the Entry.Outcome and Entry.Result of a run.
func describeRun(result CommandResult) (Outcome, string) {
	switch result.State {
	case CommandRunning:
		return OutcomeRunning, string(CommandRunning)
	case CommandSucceeded:
		return OutcomeSucceeded, "exit status 0"
	case CommandLost:
		return OutcomeUnknown, result.Reason
	default:
		return OutcomeFailed, cmp.Or(result.Reason, string(result.State))
	}
}

// resultOf returns how far a run is.
func (a *applier) resultOf(run storedEntry) CommandResult {
	a.commands.mu.Lock()
	started := a.commands.byID[run.RunID]
	a.commands.mu.Unlock()
	if started == nil {
		return a.savedResult(run.Attempt, run.RunID)
	}

	select {
	case <-started.ended:
		return started.result
	default:
		return CommandResult{State: CommandRunning}
	}
}

// phaseOfRun returns the phase that is sent with a run's output, in Chunk.Phase. Idle means that the run has a result.
func (a *applier) phaseOfRun(run storedEntry) Phase {
	switch a.resultOf(run).State {
	case CommandRunning:
		return Executing
	case CommandLost:
		return Interrupted
	default:
		return Idle
	}
}
