package wire

import "encoding/binary"

// Discovery has three datagrams. A node broadcasts a Beacon with a summary, which is the public description of its
// fleet. A receiver answers with a Challenge, and the node answers that with a signed Proof.
//
// A payload is a list of fields. Each field is a four-byte length, and then that many bytes.

// A datagram's header has a magic byte, a version, a kind, and the payload's length in four bytes.
const (
	Magic           = 0xFD
	DatagramVersion = 3
	HeaderSize      = 7
	MaxDatagram     = 1232 // fits the minimum MTU of IPv6
)

// Kind is the type of a datagram.
type Kind uint8

// The kinds of datagram.
const (
	KindBeacon Kind = iota + 1
	KindChallenge
	KindProof
)

// Verdict says whether ParseDatagram accepted a datagram, and if not, why.
type Verdict uint8

// The results of ParseDatagram.
const (
	VerdictOK Verdict = iota
	VerdictMalformed
	VerdictVersion // the datagram has another version, which is its second byte
)

// ParseDatagram returns the kind and the payload. It checks the version before the size, because another version may
// have another layout.
func ParseDatagram(b []byte) (Kind, []byte, Verdict) {
	switch {
	case len(b) < 2 || b[0] != Magic:
		return 0, nil, VerdictMalformed
	case b[1] != DatagramVersion:
		return 0, nil, VerdictVersion
	case len(b) < HeaderSize || len(b) > MaxDatagram:
		return 0, nil, VerdictMalformed
	}

	kind := Kind(b[2])
	length := binary.BigEndian.Uint32(b[3:])
	payload := b[HeaderSize:]
	knownKind := kind >= KindBeacon && kind <= KindProof
	if !knownKind || length != uint32(len(payload)) {
		return 0, nil, VerdictMalformed
	}
	return kind, payload, VerdictOK
}

// ProofSize returns the size of a proof, which has four fields. Beacons and challenges are padded to the same size.
// So no reply is larger than its cause, and an attacker who forges a source address cannot amplify traffic.
func ProofSize(summarySize int) int {
	return HeaderSize + 4*fieldHeader + summarySize + nonceSize + keySize + signatureSize
}

// encodeDatagram returns a datagram of size bytes. If the fields leave room, it adds a field of padding.
// The caller must choose a size that leaves either no room, or at least the room for the padding's length.
func encodeDatagram(kind Kind, size int, fields ...any) []byte {
	b := append(make([]byte, 0, size), Magic, DatagramVersion, byte(kind))
	b = binary.BigEndian.AppendUint32(b, uint32(size-HeaderSize))
	b = appendFields(b, fields...)

	if len(b) < size { // The padding needs only its length, because the rest of the buffer is zero.
		b = binary.BigEndian.AppendUint32(b, uint32(size-len(b)-fieldHeader))
	}
	return b[:size]
}

// Beacon is the broadcast by which a node announces its fleet. It is unsigned, so a receiver sends a Challenge.
type Beacon struct {
	Summary Summary
}

// EncodeBeacon returns the datagram for an encoded summary.
func EncodeBeacon(summary []byte) []byte {
	return encodeDatagram(KindBeacon, ProofSize(len(summary)), summary)
}

// DecodeBeacon decodes a datagram's payload.
func DecodeBeacon(payload []byte) (b Beacon, err error) {
	r := &reader{rest: payload}
	b.Summary, _ = r.summary()
	r.bytes(MaxDatagram) // Skip the padding.
	return finish(r, b)  // finish fails if any read has failed, or if bytes are left over.
}

// Challenge asks the sender of a beacon for a proof.
type Challenge struct {
	FleetID string // the challenger's
	Nonce   [32]byte
}

// EncodeChallenge returns a datagram of exactly size bytes, or false if that is not possible.
// size is the size of the beacon that the challenge answers. See ProofSize for the reason.
func EncodeChallenge(fleetID string, nonce [32]byte, size int) ([]byte, bool) {
	smallest := HeaderSize + 3*fieldHeader + len(fleetID) + nonceSize // The third field is empty padding.
	if size < smallest || size > MaxDatagram {
		return nil, false
	}
	return encodeDatagram(KindChallenge, size, fleetID, nonce), true
}

// DecodeChallenge decodes a datagram's payload.
func DecodeChallenge(payload []byte) (Challenge, error) {
	r := &reader{rest: payload}
	c := Challenge{FleetID: r.id(), Nonce: r.bytes32()}
	r.bytes(MaxDatagram) // Skip the padding.
	return finish(r, c)
}

// Proof answers a Challenge. The node signs its Summary and the challenge's nonce, which proves that it has Key.
type Proof struct {
	Summary    Summary
	Raw        []byte // Summary as it was encoded in the datagram, for verifying Signature
	Nonce, Key [32]byte
	Signature  [64]byte
}

// EncodeProof returns the datagram for an encoded summary.
func EncodeProof(summary []byte, nonce, key [32]byte, signature [64]byte) []byte {
	return encodeDatagram(KindProof, ProofSize(len(summary)), summary, nonce, key, signature)
}

// DecodeProof decodes a datagram's payload.
func DecodeProof(payload []byte) (proof Proof, err error) {
	r := &reader{rest: payload}
	proof.Summary, proof.Raw = r.summary()
	proof.Nonce = r.bytes32()
	proof.Key = r.bytes32()
	proof.Signature = r.signature()
	return finish(r, proof)
}
