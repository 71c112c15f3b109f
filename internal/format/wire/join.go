package wire

// RoleLearner is the only role that a machine may ask for. Only an administrator makes voters.
// The protocol fixes its number.
const RoleLearner uint8 = 3

// EnrollRequest is a join request. Key is the joining machine's key, which signs the request.
//
// Two random values prevent replays. The joining machine chooses Nonce, and the leader's signature covers it. So an old
// answer does not fit a new request. The leader chooses Challenge, and updates a waiting machine's entry only if the
// request repeats it. So an old request cannot change that entry.
type EnrollRequest struct {
	ID, Endpoint string // of the joining machine; the leader validates both
	Role         uint8
	Key, Nonce   [32]byte
	Challenge    [32]byte // repeats EnrollAnswer.Challenge from the leader's latest answer; absent at first
	HasChallenge bool
	Signature    [64]byte
}

// appendSigned appends the fields that the signature covers.
func (r *EnrollRequest) appendSigned(dst []byte) []byte {
	return appendFields(dst, r.ID, r.Endpoint, r.Role, r.Key, r.Nonce, optional(r.Challenge, r.HasChallenge))
}

// Append encodes the request.
func (r *EnrollRequest) Append(dst []byte) []byte {
	return appendFields(r.appendSigned(dst), r.Signature)
}

// DecodeEnrollRequest is the inverse of Append.
func DecodeEnrollRequest(b []byte) (EnrollRequest, error) {
	r := &reader{rest: b}
	request := EnrollRequest{
		ID:       r.id(),
		Endpoint: r.text(MaxEndpoint),
		Role:     r.u8(),
		Key:      r.bytes32(),
		Nonce:    r.bytes32(),
	}
	request.Challenge, request.HasChallenge = r.optional32()
	request.Signature = r.signature()

	r.require(request.Endpoint != "" && request.Role == RoleLearner)
	return finish(r, request)
}

// JoinState is the state of a join request.
type JoinState uint8

// The states of a join request.
const (
	JoinPending JoinState = iota + 1
	JoinApproved
	JoinRejected
	JoinRevoked // the key can never join again
)

func (o JoinState) String() string { return enumName(o, "pending", "approved", "rejected", "revoked") }

// EnrollAnswer is the leader's signed answer to a join request. While the request is pending, the stream stays open,
// and the leader sends further answers on it.
//
// The signature covers Outcome, Roster and Challenge. It also covers the fleet's id, and the request's Nonce, ID and
// Key, which the answer does not repeat. The method Message builds the signed bytes.
type EnrollAnswer struct {
	Outcome      JoinState
	Roster       []byte   // the fleet's voters, as a Roster in JSON; only if approved
	Challenge    [32]byte // for the machine to repeat in its next request
	HasChallenge bool     // only if pending
	Signer       [32]byte // the leader's key
	Signature    [64]byte
}

// Append encodes the answer.
func (a *EnrollAnswer) Append(dst []byte) []byte {
	return appendFields(dst, uint8(a.Outcome), a.Roster, optional(a.Challenge, a.HasChallenge), a.Signer, a.Signature)
}

// DecodeEnrollAnswer is the inverse of Append.
func DecodeEnrollAnswer(b []byte) (EnrollAnswer, error) {
	r := &reader{rest: b}
	answer := EnrollAnswer{Outcome: JoinState(r.u8()), Roster: r.bytes(MaxAnswer)}
	answer.Challenge, answer.HasChallenge = r.optional32()
	answer.Signer = r.bytes32()
	answer.Signature = r.signature()

	r.require(answer.Outcome >= JoinPending && answer.Outcome <= JoinRevoked)
	r.require(len(answer.Roster) == 0 || answer.Outcome == JoinApproved)
	r.require(!answer.HasChallenge || answer.Outcome == JoinPending)
	return finish(r, answer)
}

// MergeOrder tells the members of OldFleetID to join the fleet whose id is Survivor. It reunites a split fleet.
type MergeOrder struct {
	OldFleetID, Survivor string
	LeaderID             string // of Survivor
	LeaderKey            [32]byte
	LeaderEndpoint       string
	Signer               string // the id of a voter of OldFleetID
	Signature            [64]byte
}

// appendSigned appends the fields that the signature covers.
func (o *MergeOrder) appendSigned(dst []byte) []byte {
	return appendFields(dst, o.OldFleetID, o.Survivor, o.LeaderID, o.LeaderKey, o.LeaderEndpoint, o.Signer)
}

// Append encodes the order.
func (o *MergeOrder) Append(dst []byte) []byte {
	return appendFields(o.appendSigned(dst), o.Signature)
}

// DecodeMergeOrder is the inverse of Append.
func DecodeMergeOrder(b []byte) (MergeOrder, error) {
	r := &reader{rest: b}
	order := MergeOrder{
		OldFleetID:     r.id(),
		Survivor:       r.id(),
		LeaderID:       r.id(),
		LeaderKey:      r.bytes32(),
		LeaderEndpoint: r.endpoint(),
		Signer:         r.id(),
		Signature:      r.signature(),
	}

	r.require(order.LeaderEndpoint != "")
	return finish(r, order)
}
