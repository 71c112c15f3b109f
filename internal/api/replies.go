package api

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"pace-node/internal/format/terms"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/display"
)

// ResetHint is the advice for a machine whose key is revoked.
const ResetHint = "To join again, stop that machine's node and run there: sudo pace-node --reset-identity"

// Refuse returns an error that a retry will not fix. text says what failed and why, and hint says what to do.
func Refuse(text, hint string) *wire.Error { return wire.NewError(wire.CodeRefusedByRule, text, hint) }

// Busy is like Refuse, for an error that a retry may fix.
func Busy(text, hint string) *wire.Error { return wire.NewError(wire.CodeBusy, text, hint) }

// Unsupported refuses an operation that this version does not know.
func Unsupported(op string) *wire.Error {
	return Refuse(fmt.Sprintf("this version does not support %q", op),
		"Check that pacectl and the node have the same version.")
}

// Malformed refuses a request that cannot be decoded. name is its method or operation.
func Malformed(name string, err error) *wire.Error {
	return wire.NewError(wire.CodeMalformed, fmt.Sprintf("invalid %s request: %v", name, err), "")
}

// RefuseFuture is the leader's error for a document that was signed in the future, by the leader's clock.
// what names the document, such as "bundle". serial is the document's signing time, in Unix seconds.
func RefuseFuture(what string, serial int64) error {
	reason := fmt.Sprintf("the %s was signed at %s, but the leader's clock shows %s",
		what, terms.FormatTime(time.Unix(serial, 0)), terms.FormatTime(time.Now()))
	return Refuse(reason, "Correct the wrong clock, and try again.")
}

// ReasonOf returns an error's text. For a *wire.Error, which is a node's refusal, it leaves out the hint.
// A refusal without a Text keeps its hint.
func ReasonOf(err error) string {
	if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Text != "" {
		return refusal.Reason()
	}
	return err.Error()
}

// ClipReason escapes and shortens one machine's text, for an answer about many machines.
func ClipReason(text string) string {
	const maxReason = 400 // bytes
	text = text[:min(len(text), maxReason)]
	text = display.Sentence(text) // This escapes control characters.

	// Escaping can make the text longer, so cut it again. Then drop a character that the cut has split.
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
}

// HasCode reports whether err is a *wire.Error with one of the codes.
func HasCode(err error, codes ...wire.ErrorCode) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && slices.Contains(codes, e.Code)
}

// MillisecondsSince returns the time since t, for a JSON field such as HeardMS. It returns nil for the zero time.
func MillisecondsSince(t time.Time) *int64 {
	if t.IsZero() {
		return nil
	}
	return new(time.Since(t).Milliseconds())
}

// RefuseAsTooOld refuses a bundle or a command that a later version has signed. name is that of the refusing machine.
func RefuseAsTooOld(name, what string) error {
	return Refuse("pace-node on "+name+" is too old for this "+what,
		"Nothing was changed. Upgrade pace-node on "+name+", and try again.")
}
