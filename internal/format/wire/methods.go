package wire

import "encoding/binary"

// The headers of requests and replies.
const (
	FrameMagic            = 0xFC
	ProtocolVersion       = 1
	OldestProtocolVersion = 1 // the oldest version that this node accepts
	RequestHeaderSize     = 7 // magic, version, method, u32 length
	ReplyHeaderSize       = 5 // status, u32 length
)

// Method is the type of a request.
type Method uint8

// The methods. Their numbers are sent in request headers, so they must not change. The gaps are unused.
const (
	MethodEnroll       Method = 0x10 // a join request
	MethodFollow       Method = 0x12 // a learner subscribes to the fleet's state
	MethodHello        Method = 0x13 // two nodes introduce themselves
	MethodAnnounce     Method = 0x14 // a member describes itself to the leader
	MethodOrder        Method = 0x17 // a voter tells a machine to do something, such as to apply a bundle
	MethodMemberOp     Method = 0x18 // a pacectl operation that any member may ask for
	MethodAdminOp      Method = 0x19 // a pacectl operation for administrators
	MethodLocalOp      Method = 0x1A // a pacectl operation that no other machine may ask for
	MethodRedeem       Method = 0x1B // a new machine uses an invite
	MethodRecoveryInfo Method = 0x1D // asks which voters a machine follows, after the fleet was recovered
	MethodBundlePart   Method = 0x1E // downloads a part of a bundle
	MethodFleetSummary Method = 0x1F // asks for the signed, public description of a node's fleet
	MethodSSH          Method = 0x20 // asks for a connection to a machine's sshd
	MethodLargeOrder   Method = 0x21 // an order whose answer may be large, such as a helper's answer
)

// Access is who may send a method.
type Access uint8

// The access rules. The receiver checks them against its own copy of the fleet's state.
// The admin socket is the local socket through which pacectl reaches the node on its own machine.
const (
	AccessAnybody Access = iota
	AccessMember
	AccessVoter
	AccessAdministrator // a voter, or a client of the admin socket
	AccessLocal         // only a client of the admin socket
)

// MethodInfo describes a method.
type MethodInfo struct {
	Method            Method
	Name              string
	Access            Access
	MaxRequest        uint32 // the largest request, in bytes
	OncePerConnection bool   // after one request with this flag, the connection refuses any other that has it
	MaxReply          uint32 // the largest reply, in bytes
}

// Methods lists every method with its access rule and size limits.
var Methods = []MethodInfo{
	{Method: MethodEnroll, Name: "Enroll", Access: AccessAnybody, MaxRequest: 1 << 10, MaxReply: MaxAnswer},
	{Method: MethodFollow, Name: "Follow", Access: AccessMember, MaxRequest: 64 << 10, MaxReply: MaxAnswer},
	{Method: MethodHello, Name: "Hello", Access: AccessAnybody, MaxRequest: 4 << 10, MaxReply: MaxAnswer},
	{Method: MethodAnnounce, Name: "Announce", Access: AccessMember, MaxRequest: 16 << 10, MaxReply: MaxAnswer},
	{Method: MethodOrder, Name: "Order", Access: AccessVoter, MaxRequest: 4 << 20, MaxReply: 128 << 10},
	{Method: MethodMemberOp, Name: "MemberOp", Access: AccessMember, MaxRequest: 64 << 10, MaxReply: MaxStatusAnswer},
	{Method: MethodAdminOp, Name: "AdminOp", Access: AccessAdministrator, MaxRequest: 1 << 20,
		MaxReply: MaxStatusAnswer},
	// The confirmation of a recovery carries all versions of the signer list, which may have 2 MiB.
	{Method: MethodLocalOp, Name: "LocalOp", Access: AccessLocal, MaxRequest: 4 << 20, MaxReply: MaxStatusAnswer},
	{Method: MethodRedeem, Name: "Redeem", Access: AccessAnybody, MaxRequest: 1 << 10, MaxReply: 4 << 10,
		OncePerConnection: true},
	{Method: MethodRecoveryInfo, Name: "RecoveryInfo", Access: AccessAnybody, MaxRequest: 1 << 10, MaxReply: 4 << 20},
	{Method: MethodBundlePart, Name: "BundlePart", Access: AccessMember, MaxRequest: 4 << 10, MaxReply: MaxAnswer},
	{Method: MethodFleetSummary, Name: "FleetSummary", Access: AccessAnybody, MaxRequest: 64, MaxReply: 64 << 10,
		OncePerConnection: true},
	{Method: MethodSSH, Name: "SSH", Access: AccessLocal, MaxRequest: 1 << 10, MaxReply: 16 << 10},
	{Method: MethodLargeOrder, Name: "LargeOrder", Access: AccessVoter, MaxRequest: 512 << 10, MaxReply: 4 << 20},
}

// LookupMethod returns v's entry in Methods.
func LookupMethod(v Method) (MethodInfo, bool) {
	for i := range Methods {
		if Methods[i].Method == v {
			return Methods[i], true
		}
	}
	return MethodInfo{}, false
}

func (v Method) String() string {
	if r, ok := LookupMethod(v); ok {
		return r.Name
	}
	return "unknown"
}

// Status is the first byte of a reply.
type Status uint8

// Statuses of a reply.
const (
	StatusOK    Status = 1 // the answer to the request
	StatusError Status = 2 // the payload is an Error
	StatusPush  Status = 4 // a further message after the answer, on an open stream; unrelated to "pacectl push"
)

// AppendRequest appends a request frame.
func AppendRequest(dst []byte, v Method, payload []byte) []byte {
	dst = append(dst, FrameMagic, ProtocolVersion, byte(v))
	return AppendField(dst, payload)
}

// ParseRequestHeader validates a request's header, and returns the method and the payload's length.
// code is 0 if the header is valid. Otherwise the caller must not read the payload.
func ParseRequestHeader(header [RequestHeaderSize]byte) (info MethodInfo, length uint32, code ErrorCode) {
	if header[0] != FrameMagic {
		return MethodInfo{}, 0, CodeMalformed
	}
	if version := header[1]; version < OldestProtocolVersion || version > ProtocolVersion {
		return MethodInfo{}, 0, CodeUnsupportedVersion
	}

	info, ok := LookupMethod(Method(header[2]))
	if !ok {
		return MethodInfo{}, 0, CodeUnknownMethod
	}
	length = binary.BigEndian.Uint32(header[3:])
	if length > info.MaxRequest {
		return info, 0, CodeTooLarge
	}
	return info, length, 0
}

// AppendReply appends a reply frame: an answer, an error, or a further message after the answer.
func AppendReply(dst []byte, status Status, payload []byte) []byte {
	return AppendField(append(dst, byte(status)), payload)
}

// ParseReplyHeader validates a reply's header. The caller must also check the method's MaxReply.
func ParseReplyHeader(header [ReplyHeaderSize]byte) (Status, uint32, error) {
	status := Status(header[0])
	switch status {
	case StatusOK, StatusError, StatusPush: // valid
	default:
		return 0, 0, ErrMalformed
	}

	length := binary.BigEndian.Uint32(header[1:])
	if length > MaxStatusAnswer { // No method allows a larger reply.
		return 0, 0, ErrTooLarge
	}
	return status, length, nil
}
