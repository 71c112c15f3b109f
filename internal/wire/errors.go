package wire

import (
	"cmp"
	"encoding/base64"
	"strconv"
	"strings"
)

// ErrorCode is the first field of an error frame.
type ErrorCode uint8

// The error codes.
const (
	CodeUnsupportedVersion ErrorCode = iota + 1
	CodeUnknownVerb
	CodeMalformed
	CodeTooLarge
	CodeNotLeader // text is the leader's endpoint, empty during an election
	CodeNotMember
	CodeRevoked // text is the revision
	CodeWaitingListFull
	CodeSourceFull // too many join requests from one address
	CodeKeyMismatch
	CodeBadSignature
	CodeLeaseRefused
	CodeRosterNotApplied
	CodeRefusedByRule
	CodeBusy
	CodeBehind // follow another voter
	CodeNewerFormat
	CodeMerged // text carries the signed order
)

// CodeInfo describes an error code.
type CodeInfo struct {
	Code ErrorCode
	Name string // label of metrics and logs
	Text string // the default text
	Hint string // the default hint
}

// Codes lists every error code. A code whose text carries data has no default text.
var Codes = []CodeInfo{
	{CodeUnsupportedVersion, "unsupported-version", "this node does not speak that protocol version",
		"Install the same version on both sides."},
	{CodeUnknownVerb, "unknown-verb", "this node does not know that verb", "Install the same version on both sides."},
	{CodeMalformed, "malformed", "the request does not follow its format", "Install the same version on both sides."},
	{CodeTooLarge, "too-large", "the request is larger than its verb allows", "Send a smaller request."},
	{CodeNotLeader, "not-leader", "", "Try again in a few seconds."},
	{CodeNotMember, "not-a-member", "this key is not in the fleet's roster",
		"This machine must join first. On a voter, run: pacectl approve"},
	{CodeRevoked, "revoked", "", "To join again, stop that machine's node and run there: pace-node --reset-identity"},
	{CodeWaitingListFull, "waiting-list-full", "the waiting list is full", "On a voter, run: pacectl approve"},
	{CodeSourceFull, "source-full", "too many machines of this network are waiting",
		"On a voter, run: pacectl approve"},
	{CodeKeyMismatch, "key-mismatch", "the key does not match the session's key",
		"Compare the keys. On that machine, run: pacectl key"},
	{CodeBadSignature, "bad-signature", "the signature does not verify",
		"Compare the keys. On that machine, run: pacectl key"},
	{CodeLeaseRefused, "lease-refused", "the lease was refused", "The leader will retry with a new lease."},
	{CodeRosterNotApplied, "roster-not-applied", "this node has not received the fleet's state yet",
		"Try again in a few seconds."},
	{CodeRefusedByRule, "refused-by-rule", "a rule of the fleet refuses this", "For details, run: pacectl status"},
	{CodeBusy, "busy", "this node is busy with another change", "Try again in a few seconds."},
	{CodeBehind, "behind", "this voter is behind", "The node will try another voter."},
	{CodeNewerFormat, "newer-format", "the fleet uses a format that this version does not read",
		"Upgrade this machine."},
	{CodeMerged, "dissolved", "", "Its machines move to the other fleet by themselves."},
}

func (c ErrorCode) row() CodeInfo {
	for _, row := range Codes {
		if row.Code == c {
			return row
		}
	}
	return CodeInfo{Code: c, Name: "error-" + strconv.Itoa(int(c))}
}

func (c ErrorCode) String() string { return c.row().Name }

// Error is the payload of an error frame.
type Error struct {
	Code       ErrorCode
	Text, Hint string // untrusted; the Error method escapes them
}

// NewError returns an error. An empty text or hint is replaced by the code's default.
func NewError(code ErrorCode, text, hint string) *Error {
	row := code.row()
	return &Error{code, cmp.Or(text, row.Text), cmp.Or(hint, row.Hint)}
}

// Error returns the text and the hint, escaped for a terminal.
func (e *Error) Error() string {
	s := Printable(e.Text)
	switch {
	case e.Code == CodeMerged:
		s = "this fleet has merged into another"
	case s == "":
		s = e.Code.String()
	case e.Code == CodeNotLeader:
		s = "not the leader, which is at " + s
	}
	if e.Hint != "" {
		s += "; " + Printable(e.Hint)
	}
	return s
}

// Append encodes the error. It shortens texts that are too long.
func (e *Error) Append(dst []byte) []byte {
	return appendFields(dst, uint8(e.Code), truncate(e.Text, maxErrorText), truncate(e.Hint, maxErrorHint))
}

// truncate returns valid UTF-8 of at most size bytes.
func truncate(s string, size int) string { return strings.ToValidUTF8(s[:min(len(s), size)], "?") }

// DecodeError is the inverse of Append. It accepts the codes of later versions.
func DecodeError(b []byte) (*Error, error) {
	r := &reader{rest: b}
	e := &Error{Code: ErrorCode(r.u8()), Text: r.text(maxErrorText), Hint: r.text(maxErrorHint)}
	r.require(e.Code != 0)
	return finish(r, e)
}

// NewMergedError returns an error that carries a merge order.
func NewMergedError(order *MergeOrder) *Error {
	return NewError(CodeMerged, base64.RawURLEncoding.EncodeToString(order.Append(nil)), "")
}

// Order is the inverse of NewMergedError. The caller must verify the signature.
func (e *Error) Order() (MergeOrder, error) {
	b, err := base64.RawURLEncoding.DecodeString(e.Text)
	if err != nil || e.Code != CodeMerged {
		return MergeOrder{}, ErrMalformed
	}
	return DecodeMergeOrder(b)
}
