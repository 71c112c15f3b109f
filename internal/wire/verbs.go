package wire

import "encoding/binary"

// The headers of requests and replies.
const (
	FrameMagic            = 0xFC
	ProtocolVersion       = 1
	OldestProtocolVersion = 1 // that this node accepts
	RequestHeaderSize     = 7 // magic, version, verb, u32 length
	ReplyHeaderSize       = 5 // status, u32 length
)

// Verb is the type of a request.
type Verb uint8

// The verbs.
const (
	VerbEnroll       Verb = 0x10
	VerbFollow       Verb = 0x12
	VerbHello        Verb = 0x13
	VerbAnnounce     Verb = 0x14
	VerbOrder        Verb = 0x17
	VerbMemberOp     Verb = 0x18
	VerbAdminOp      Verb = 0x19
	VerbLocalOp      Verb = 0x1A
	VerbRedeem       Verb = 0x1B
	VerbBundlePart   Verb = 0x1E
	VerbFleetSummary Verb = 0x1F
)

// Access is who may send a verb.
type Access uint8

// The access rules. The receiver checks them against its own copy of the fleet's state.
const (
	AccessAnybody Access = iota
	AccessMember
	AccessVoter
	AccessAdministrator // a voter, or a client of the admin socket
	AccessLocal         // only a client of the admin socket
)

// VerbInfo describes a verb.
type VerbInfo struct {
	Verb              Verb
	Name              string
	Access            Access
	MaxRequest        uint32 // the largest request, in bytes
	OncePerConnection bool
	MaxReply          uint32 // the largest answer or push, in bytes
}

// Verbs lists every verb with its access rule and size limits.
var Verbs = []VerbInfo{
	{Verb: VerbEnroll, Name: "Enroll", Access: AccessAnybody, MaxRequest: 1 << 10, MaxReply: MaxAnswer},
	{Verb: VerbFollow, Name: "Follow", Access: AccessMember, MaxRequest: 64 << 10, MaxReply: MaxAnswer},
	{Verb: VerbHello, Name: "Hello", Access: AccessAnybody, MaxRequest: 4 << 10, MaxReply: MaxAnswer},
	{Verb: VerbAnnounce, Name: "Announce", Access: AccessMember, MaxRequest: 16 << 10, MaxReply: MaxAnswer},
	{Verb: VerbOrder, Name: "Order", Access: AccessVoter, MaxRequest: 4 << 20, MaxReply: 128 << 10},
	{Verb: VerbMemberOp, Name: "MemberOp", Access: AccessMember, MaxRequest: 64 << 10, MaxReply: MaxStatusAnswer},
	{Verb: VerbAdminOp, Name: "AdminOp", Access: AccessAdministrator, MaxRequest: 512 << 10,
		MaxReply: MaxStatusAnswer},
	{Verb: VerbLocalOp, Name: "LocalOp", Access: AccessLocal, MaxRequest: 64 << 10, MaxReply: MaxAnswer},
	{Verb: VerbRedeem, Name: "Redeem", Access: AccessAnybody, MaxRequest: 1 << 10, MaxReply: 4 << 10,
		OncePerConnection: true},
	{Verb: VerbBundlePart, Name: "BundlePart", Access: AccessMember, MaxRequest: 4 << 10, MaxReply: MaxAnswer},
	{Verb: VerbFleetSummary, Name: "FleetSummary", Access: AccessAnybody, MaxRequest: 64, MaxReply: 64 << 10,
		OncePerConnection: true},
}

// LookupVerb returns v's entry in Verbs.
func LookupVerb(v Verb) (VerbInfo, bool) {
	for i := range Verbs {
		if Verbs[i].Verb == v {
			return Verbs[i], true
		}
	}
	return VerbInfo{}, false
}

func (v Verb) String() string {
	if r, ok := LookupVerb(v); ok {
		return r.Name
	}
	return "unknown"
}

// Status is the first byte of a reply.
type Status uint8

// Statuses of a reply.
const (
	StatusOK    Status = 1
	StatusError Status = 2 // the payload is an Error
	StatusPush  Status = 4
)

// AppendRequest appends a request frame.
func AppendRequest(dst []byte, v Verb, payload []byte) []byte {
	dst = append(dst, FrameMagic, ProtocolVersion, byte(v))
	return AppendField(dst, payload)
}

// ParseRequestHeader validates a request's header. Unless code is 0, the payload must not be read.
func ParseRequestHeader(header [RequestHeaderSize]byte) (info VerbInfo, length uint32, code ErrorCode) {
	if header[0] != FrameMagic {
		return VerbInfo{}, 0, CodeMalformed
	}
	if header[1] < OldestProtocolVersion || header[1] > ProtocolVersion {
		return VerbInfo{}, 0, CodeUnsupportedVersion
	}

	info, ok := LookupVerb(Verb(header[2]))
	if !ok {
		return VerbInfo{}, 0, CodeUnknownVerb
	}
	length = binary.BigEndian.Uint32(header[3:])
	if length > info.MaxRequest {
		return info, 0, CodeTooLarge
	}
	return info, length, 0
}

// AppendReply appends a reply frame: an answer, an error or a push.
func AppendReply(dst []byte, status Status, payload []byte) []byte {
	return AppendField(append(dst, byte(status)), payload)
}

// ParseReplyHeader validates a reply's header. The caller must also check the verb's MaxReply.
func ParseReplyHeader(header [ReplyHeaderSize]byte) (Status, uint32, error) {
	status := Status(header[0])
	if status != StatusOK && status != StatusError && status != StatusPush {
		return 0, 0, ErrMalformed
	}

	length := binary.BigEndian.Uint32(header[1:])
	if length > MaxStatusAnswer {
		return 0, 0, ErrTooLarge
	}
	return status, length, nil
}
