package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/rollout"
	"pace-node/internal/signed"
	"pace-node/internal/wire"
)

func (a *app) historyCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "history",
		Short: "List the last pushes: who, which commit, and how each ended",
		Args:  takes(0, 0),
		RunE: func(*cobra.Command, []string) error {
			f, err := a.fleet()
			if err != nil {
				return err
			}
			if f.leaderless() && f.View.Mode == "learner" { // Only voters store the history.
				return wire.NewError(wire.CodeNotLeader, "", "")
			}
			return a.print(&api.History{Pushes: f.pushes()}, func(t *text) { a.printPushes(t, f) })
		},
	}
}

// pushes returns the history, newest first.
func (f *fleet) pushes() []api.Pushed {
	if f.Rollout == nil {
		return []api.Pushed{}
	}
	return f.Rollout.History
}

// lastFinishedPush returns the number of the latest finished push, not counting the newest push, or 0 if there is none.
// A push that failed on a few machines counts as finished. Otherwise one broken machine would prevent any rollback.
func (f *fleet) lastFinishedPush() int {
	for i, push := range f.pushes() {
		if i > 0 && (push.Outcome == api.PushFinished || push.Outcome == api.PushIncomplete) {
			return push.Number
		}
	}
	return 0
}

func (a *app) printPushes(t *text, f *fleet) {
	pushes := f.pushes()
	if len(pushes) == 0 {
		t.line("%s", a.hint("No bundle was pushed yet. To start, run: pacectl push FOLDER"))
		return
	}

	signers := a.signerNames(f)
	t.table(each(pushes, func(push api.Pushed) []styled {
		signer := signers.show(push.Signer, push.Author)
		return []styled{bold(fmt.Sprint("#", push.Number)), plain(since(push.At)), plain(signer),
			plain(shortCommit(push.Origin)), outcome(push), plain(messageOf(push.Origin))}
	}), 6, "PUSH", "SIGNED", "BY", "COMMIT", "RESULT", "MESSAGE")

	if slices.ContainsFunc(pushes, func(push api.Pushed) bool { return push.Uncommitted }) {
		t.line("\n* with uncommitted changes")
	}
	if dropped := pushes[0].Number - len(pushes); dropped > 0 {
		t.line("\n%s no longer kept.", api.Plural(dropped, "older push is", "older pushes are"))
	}
}

// shortCommit returns a commit as git abbreviates it. A star marks uncommitted changes.
func shortCommit(origin fleetstate.Origin) string {
	commit := fmt.Sprintf("%.7s", cmp.Or(origin.Commit, "-"))
	if origin.Uncommitted {
		return commit + "*"
	}
	return commit
}

func messageOf(origin fleetstate.Origin) string {
	if origin.Restores == 0 {
		return origin.Message
	}
	return strings.TrimSuffix(fmt.Sprintf("back to #%d: %s", origin.Restores, origin.Message), ": ")
}

// describeOrigin returns a phrase such as `commit a1b2c3d "tune nginx", with uncommitted changes`. It may be empty.
func describeOrigin(origin fleetstate.Origin) string {
	var words []string
	if origin.Commit != "" {
		words = append(words, fmt.Sprintf("commit %.7s", origin.Commit))
	}
	if message := messageOf(origin); message != "" {
		words = append(words, `"`+message+`"`)
	}
	if origin.Uncommitted {
		words = append(words, "with uncommitted changes")
	}
	return strings.Join(words, " ")
}

func outcome(push api.Pushed) styled {
	words := string(push.Outcome)
	if push.Machines > 0 {
		words += ", now on " + count(push.Machines, "machine")
	}
	if push.Outcome == api.PushStopped || push.Outcome == api.PushIncomplete {
		return red(words)
	}
	return plain(words)
}

// rollbackOptions are the flags of rollback.
type rollbackOptions struct {
	keyFile string
	yes     bool
	policy  fleetstate.Policy
}

func (a *app) rollbackCmd() *cobra.Command {
	var options rollbackOptions
	cmd := &cobra.Command{
		Use:   "rollback [NUMBER]",
		Short: "Sign an earlier push again, and roll it out",
		Long: "Sign the files of an earlier push again, and roll them out like a new push.\n" +
			"Without a number, roll back to the latest earlier push that is finished or incomplete.\n" +
			"Your key, or another of the fleet's signers, must have signed that push for this fleet.",
		Example:     "  pacectl rollback\n  pacectl rollback 41 --soak=5s",
		SuggestFor:  []string{"revert", "undo"},
		Args:        takes(0, 1),
		Annotations: handlesVia,
		RunE:        func(_ *cobra.Command, args []string) error { return a.rollback(strings.Join(args, ""), options) },
	}

	flags := cmd.Flags()
	addKeyFlag(flags, &options.keyFile)
	addPolicyFlags(flags, &options.policy)
	flags.BoolVar(&options.yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (a *app) rollback(typed string, options rollbackOptions) error {
	if err := checkPolicy(options.policy); err != nil {
		return err
	}
	f, err := a.fleetToSignFor()
	if err != nil {
		return err
	}
	policy, err := f.resolveCanary(options.policy)
	if err != nil {
		return err
	}
	number, err := f.pushNumber(typed)
	if err != nil {
		return err
	}

	key, err := a.loadSigningKey(options.keyFile)
	if err != nil {
		return err
	}
	header, err := a.verifiedPush(f, number, key.PublicKey())
	if err != nil {
		return err
	}
	if err := a.confirmRollback(f, number, header, options.yes); err != nil {
		return err
	}

	header.Origin.Author = authorName(options.keyFile)
	header.Origin.Restores = number
	if header.Serial, err = a.nextSerial(f, key.PublicKey()); err != nil {
		return err
	}
	document, err := signed.SignDocument(signed.BundleNamespace, header, key)
	if err != nil {
		return err
	}
	a.printSigned(f, header, key.PublicKey())

	ctx, cancel := context.WithTimeout(a.ctx, rollout.PushTimeout)
	defer cancel()
	request := api.RollbackRequest{Number: number, Header: document, Policy: policy}
	if _, err := api.Rollback.Call(ctx, a.send, request); err != nil {
		return a.explainNoAnswer(err)
	}
	return a.watchRollout(f, header.Serial)
}

const historyHint = "To list the pushes, run: pacectl history"

// pushNumber parses "41" or "#41". For "", it finds the last push that finished before the newest.
func (f *fleet) pushNumber(typed string) (int, error) {
	if typed != "" {
		number, err := strconv.Atoi(strings.TrimPrefix(typed, "#"))
		if err != nil || number < 1 {
			return 0, usageError(historyHint, "%q is not the number of a push", typed)
		}
		return number, nil
	}

	if number := f.lastFinishedPush(); number != 0 {
		return number, nil
	}
	return 0, refusal("refused-by-rule", historyHint, "no earlier push has finished, so there is none to roll back to")
}

// verifiedPush returns the header of an earlier push, if a key that this workstation trusts signed it for this fleet.
// Otherwise a hacked voter could offer its own files as an earlier push, and have them signed.
func (a *app) verifiedPush(f *fleet, number int, own ssh.PublicKey) (signed.Header, error) {
	trusted, err := a.trustedSigners(f, own)
	if err != nil {
		return signed.Header{}, err
	}

	signature, err := call(a, api.GetSignature, api.PushRef{Number: number})
	if err != nil {
		return signed.Header{}, err
	}
	header, err := signed.ReadHeader(bytes.NewReader(signature.Header))
	isSigner := func(key signed.Key) bool { return key.Fingerprint() == header.Key }

	const checkOut = "Check out the commit that you want, and push that."
	switch {
	case err != nil:
		return header, refusal("untrusted", checkOut, "nothing was signed, because %v", err)
	case header.Fleet != f.FleetID:
		return header, refusal("untrusted", checkOut, "nothing was signed, because #%d is for another fleet", number)
	case !slices.ContainsFunc(trusted, isSigner):
		return header, refusal("untrusted", checkOut+" To see the signers, run: pacectl trust --fleet",
			"nothing was signed, because this computer does not trust the key of #%d, %s", number, header.Key)
	}
	return header, nil
}

// confirmRollback describes an earlier push and asks for confirmation. It shows only signed facts, because a hacked
// voter could return any signed push for that number.
func (a *app) confirmRollback(f *fleet, number int, header signed.Header, yes bool) error {
	known, err := a.knownSigners(f.FleetID)
	if err != nil {
		return err
	}
	name := header.Origin.Author
	for _, key := range known.Keys {
		if key.Fingerprint() == header.Key {
			name = cmp.Or(key.Comment, name)
		}
	}

	signedAt := time.Unix(header.Serial, 0).Format("2006-01-02 15:04:05 MST")
	lines := []string{
		fmt.Sprintf("#%d was signed %s, at %s,", number, since(header.Serial), signedAt),
		"by " + showSigner(name, header.Key) + ".",
	}
	if origin := describeOrigin(header.Origin); origin != "" {
		lines = append(lines, "It is "+origin+".")
	}

	if yes {
		for _, line := range lines {
			a.progress("%s", line)
		}
	}
	effect := "Its apply will run again on every machine in the fleet of " + a.hostName(f) + "."
	if stage := f.stage(); stage != nil && stage.Kept == number {
		effect = "This closes the stage. Its apply will run again on the machines that a staged bundle has reached."
	}
	if f.pausedByOperator() {
		effect += " This also ends the pause."
	}
	return a.confirm(yes, "yes", append(lines, effect)...)
}
