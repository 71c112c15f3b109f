package fleet

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// The fleet's state changes only through commands. The leader commits each command, and every machine applies it to its
// own copy of the state, which is called a replica. Each command adds 1 to the state's revision.
// The fleet uses a format only once all members can read it.

// Errors of encoding and decoding.
var (
	ErrFormatNewer    = errors.New("the data format is newer than this version: upgrade this node")
	ErrFormatHeldBack = errors.New("a machine's version is too old for this change: upgrade it first")
	ErrMalformed      = errors.New("malformed command from a broken or different build")
)

// Kind says what a command does.
type Kind string

// Kinds of command. The strings are stored in raft's log, so they must not change when a constant is renamed.
const (
	KindCreate       Kind = "found"
	KindApprove      Kind = "admit-learner"
	KindPreApprove   Kind = "pre-approve"
	KindUnapprove    Kind = "withdraw-pre-approval"
	KindInvite       Kind = "invite"
	KindRevokeInvite Kind = "revoke-invite"
	KindUseInvite    Kind = "use-invite"
	KindRemove       Kind = "forget"
	KindLeave        Kind = "leave"
	KindSet          Kind = "set"
	KindAnnounce     Kind = "announce"
	KindLabel        Kind = "label"
	KindSetSecret    Kind = "set-secret"
	KindRemoveSecret Kind = "remove-secret"
	KindSupersede    Kind = "supersede-secret"
	KindTakeSecret   Kind = "take-secret"
	KindLostRemovals Kind = "lost-removals"
	KindProvision    Kind = "provision"
	KindSetRole      Kind = "set-role"
	KindMoveEndpoint Kind = "move-endpoint"
	KindRecover      Kind = "recover"
	KindTakeOver     Kind = "take-over"
	KindAudit        Kind = "audit"
	KindMergeInto    Kind = "dissolve-into"
	KindPush         Kind = "push"
	KindGrant        Kind = "grant"
	KindReport       Kind = "report"
	KindResume       Kind = "resume"
	KindSkip         Kind = "skip"
	KindHold         Kind = "hold"
	KindLocalHold    Kind = "local-hold"
	KindReapply      Kind = "reapply"
	KindSigners      Kind = "signers"
	KindEmpty        Kind = "empty"
)

// audience says which machines receive a command. The others get an empty command instead.
type audience uint8

const (
	toVoters  audience = iota
	toSubject          // voters, and the member that Command.ID names
	toAll              // required for a command that changes the part of the state that learners hold too
)

// applyFunc carries out a command on the next state, or returns why a rule refuses the command.
type applyFunc func(*change, *Command) *refusal

// kinds lists every valid command.
var kinds = map[Kind]struct {
	audience audience
	apply    applyFunc
}{
	KindEmpty:        {toAll, func(*change, *Command) *refusal { return nil }},
	KindCreate:       {toAll, applyCreate},
	KindApprove:      {toAll, applyApprove},
	KindAnnounce:     {toAll, editMember(applyAnnounce)},
	KindLabel:        {toAll, applyLabel},
	KindSetRole:      {toAll, editMember(applySetRole)},
	KindMoveEndpoint: {toAll, editMember(applyMoveEndpoint)},
	KindRecover:      {toAll, editMember(applyRecover)},
	KindTakeOver:     {toAll, applyTakeOver},
	KindRemove:       {toAll, applyRemove},
	KindLeave:        {toAll, applyRemove},
	KindSet:          {toAll, applySet},
	KindMergeInto:    {toAll, applyMergeInto},
	KindSigners:      {toAll, applySigners},
	KindProvision:    {toSubject, editMember(applyProvision)},
	KindAudit:        {toVoters, applyAudit},
	KindPreApprove:   {toVoters, applyPreApprove},
	KindUnapprove:    {toVoters, applyUnapprove},
	KindInvite:       {toVoters, applyInvite},
	KindRevokeInvite: {toVoters, applyRevokeInvite},
	KindUseInvite:    {toVoters, applyUseInvite},
	KindSetSecret:    {toVoters, applySetSecret},
	KindRemoveSecret: {toVoters, applyRemoveSecret},
	KindSupersede:    {toVoters, applySupersede},
	KindTakeSecret:   {toVoters, applyTakeSecret},
	KindLostRemovals: {toVoters, editMember(applyLostRemovals)},
	KindPush:         {toVoters, applyPush},
	KindGrant:        {toVoters, applyGrant},
	KindReport:       {toVoters, applyReport},
	KindResume:       {toVoters, applyResume},
	KindSkip:         {toVoters, applySkip},
	KindHold:         {toVoters, editMember(applyHold)},
	KindLocalHold:    {toVoters, editMember(applyLocalHold)},
	KindReapply:      {toVoters, editMember(applyReapply)},
}

// editMember returns an applyFunc that calls edit with a copy of the member Command.ID.
// Unless edit refuses the command, the edited copy replaces that member.
func editMember(edit func(*change, *Command, *Member) *refusal) applyFunc {
	return func(ch *change, c *Command) *refusal {
		m, ok := ch.Member(c.ID)
		if !ok {
			return unknownMachine(c.ID)
		}
		if r := edit(ch, c, &m); r != nil {
			return r
		}
		ch.put(m)
		return nil
	}
}

// Command is one change to the state.
// Each kind uses only some fields: see the function that builds it, such as Approve.
type Command struct {
	V    int    `json:"v"` // the format; set by Encode
	Kind Kind   `json:"kind"`
	At   int64  `json:"at,omitempty"` // the leader's clock, in Unix seconds
	By   string `json:"by,omitempty"` // the key that acted

	Signer string `json:"signer,omitempty"` // see SignedBy
	Login  string `json:"login,omitempty"`  // see WithLogin

	FleetID   string             `json:"cluster,omitempty"`
	Created   uint64             `json:"created,omitempty"`
	ID        string             `json:"id,omitempty"`
	Key       identity.PublicKey `json:"key,omitzero"`
	Name      string             `json:"name,omitempty"`
	Labels    map[string]string  `json:"labels,omitempty"`
	Unassign  []string           `json:"unassign,omitempty"`
	Platform  string             `json:"platform,omitempty"`
	Version   string             `json:"version,omitempty"`
	Format    int                `json:"format,omitempty"`
	Endpoints wire.Endpoints     `json:"endpoints,omitzero"`
	Details   []byte             `json:"details,omitempty"` // see Details.Encode
	Auto      bool               `json:"auto,omitempty"`    // the machine was approved without comparing its key
	Promote   bool               `json:"promote,omitempty"` // promote the machine as soon as it joins
	Invite    *Invite            `json:"invite,omitempty"`
	Secret    *Secret            `json:"secret,omitempty"`
	Role      Role               `json:"role,omitempty"`
	Voluntary bool               `json:"own_wish,omitempty"` // the member leaves at its own request
	Value     string             `json:"value,omitempty"`
	Why       string             `json:"why,omitempty"`
	Provision *Provision         `json:"provision,omitempty"`
	What      string             `json:"what,omitempty"`  // the action that Audit logs
	Order     []byte             `json:"order,omitempty"` // an encoded merge order; see MergeInto
	Change    Change             `json:"change,omitzero"`
	Push      Push               `json:"push,omitzero"`
	Hold      Hold               `json:"hold,omitzero"`
	Attempts  []Attempt          `json:"attempts,omitempty"`
	After     uint64             `json:"after,omitempty"`   // Grant's "after", or AppendSignerList's "keep"
	Replace   bool               `json:"replace,omitempty"` // see AppendSignerList
	Now       bool               `json:"now,omitempty"`     // see Deployment.SkipsReady
	Reports   []Report           `json:"reports,omitempty"`
	Machines  []string           `json:"machines,omitempty"` // ids
	Lasting   []string           `json:"lasting,omitempty"`  // ids; see revocation.Lasting

	Distribution string `json:"distribution,omitempty"`

	// These two fields belong to KindLabel; see Label. Learners get the command without them.
	LabelChange *LabelChange `json:"label_change,omitempty"`
	Again       []string     `json:"again,omitempty"` // ids of machines that get their labels again
}

// SignedBy returns c with the fingerprint of the operator's key that signed the change. Only the audit log uses it.
func (c Command) SignedBy(fingerprint string) Command {
	c.Signer = fingerprint
	return c
}

// WithLogin returns c with the account that an operator claims to use. Only the audit log uses it.
func (c Command) WithLogin(login string) Command {
	c.Login = fit(login, maxLogin)
	return c
}

// since returns the oldest format that can express c. A new kind or field needs a case here.
// So far, only a setting can need a later format than 1. For KindSet, c.Name is the setting's name.
func (c *Command) since() int {
	if setting := lookupSetting(c.Name); c.Kind == KindSet && setting != nil {
		return setting.Since
	}
	return 1
}

// Encode returns the command in the oldest possible format.
func (c Command) Encode() []byte {
	c.V = c.since()
	return encodeJSON(c)
}

// EncodeFor encodes the command, but refuses one that a member could not decode.
// format is the newest format that all members can read; see View.WriteFormat.
func (c Command) EncodeFor(format int) ([]byte, error) {
	if c.since() > format {
		return nil, fmt.Errorf("%s %s needs format %d, the fleet writes %d: %w",
			c.Kind, c.Name, c.since(), format, ErrFormatHeldBack)
	}

	b := c.Encode()
	if _, known := kinds[c.Kind]; !known || len(b) > MaxCommand {
		return nil, fmt.Errorf("%w: kind %q, %d bytes", ErrMalformed, c.Kind, len(b))
	}
	return b, nil
}

// DecodeCommand reads a command. The error is ErrFormatNewer or ErrMalformed.
func DecodeCommand(b []byte) (Command, error) {
	if len(b) > MaxCommand {
		return Command{}, fmt.Errorf("%w: %d bytes, but the limit is %d", ErrMalformed, len(b), MaxCommand)
	}
	if string(b) == `{"v":1,"kind":"empty"}` { // The most frequent command on a learner.
		return Command{V: 1, Kind: KindEmpty}, nil
	}

	var c Command
	err := decodeJSON(b, &c)
	if err != nil { // A newer format may have any layout, so read only its number.
		_ = json.Unmarshal(b, &struct{ V *int }{&c.V})
	}

	_, known := kinds[c.Kind]
	switch {
	case c.V > Format:
		return Command{}, fmt.Errorf("format %d, this version reads %d: %w", c.V, Format, ErrFormatNewer)
	case err != nil:
		return Command{}, fmt.Errorf("%w: %v", ErrMalformed, err)
	case c.V < 1 || !known:
		return Command{}, fmt.Errorf("%w: format %d, kind %q", ErrMalformed, c.V, clip(string(c.Kind)))
	}
	return c, nil
}

// EmptyCommand returns a command that only adds 1 to the revision. Learners get it in place of a command that they may
// not see.
func EmptyCommand(format int) []byte { return fmt.Appendf(nil, `{"v":%d,"kind":"empty"}`, format) }

// ForLearners returns in others what learners receive for cmd. subject is empty, or the id of the one learner that
// receives cmd itself. If cmd cannot be decoded, its audience is unknown, so all learners get an empty command.
func ForLearners(cmd []byte) (others []byte, subject string) {
	c, err := DecodeCommand(cmd)
	if err != nil {
		return EmptyCommand(1), ""
	}

	switch kinds[c.Kind].audience {
	case toAll:
		if c.LabelChange == nil && c.Again == nil {
			return cmd, ""
		}
		// These two fields are only for voters.
		c.LabelChange = nil
		c.Again = nil
		return encodeJSON(c), ""
	case toSubject:
		return EmptyCommand(c.V), c.ID
	default:
		return EmptyCommand(c.V), ""
	}
}

func encodeJSON(v any) []byte {
	data, _ := wire.EncodeDocument(v) // It cannot fail for the types of this package.
	return data
}

// decodeJSON refuses unknown fields, because ignoring one could make the replicas differ.
func decodeJSON(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return err
	}
	if d.InputOffset() != int64(len(b)) {
		return errors.New("unexpected data after the JSON")
	}
	return nil
}
