package wire

import "crypto/sha256"

// Message is what a machine key signs. Each kind of message starts with its own fixed text, its label, so that a
// signature is valid for only one purpose. All kinds are in this file. Never reuse a label.
// The labels are part of the protocol, so those that start with "fastcache" must keep that name.
//
// The functions in this file share three parameters:
//   - summary is an encoded Summary: a node's public description of its fleet.
//   - nonce comes from the machine that asks. It ties the signature to that one request.
//   - key is the public key of the machine that signs.
type Message struct{ bytes []byte }

// Bytes returns the bytes to sign. The caller must not modify them.
func (m Message) Bytes() []byte { return m.bytes }

func labeled(label string) []byte { return AppendText(make([]byte, 0, 512), label) }

// DiscoveryProofMessage is what a node signs to answer a discovery challenge.
func DiscoveryProofMessage(challengerFleet string, nonce [32]byte, summary []byte, key [32]byte) Message {
	return Message{bytes: appendFields(labeled("fastcache-discovery-proof-v3"), challengerFleet, nonce, summary, key)}
}

// FleetSummaryMessage is what a node signs when it describes its fleet in answer to a FleetSummary request.
func FleetSummaryMessage(nonce [32]byte, summary []byte, key [32]byte) Message {
	return Message{bytes: appendFields(labeled("fastcache-fleet-summary-v1"), nonce, summary, key)}
}

// VouchMessage is what a machine signs to say that it founded the fleet in the summary, or that its administrator
// chose that fleet. Say birch is a voter of fleet A, but now says that it is in fleet B.
// A merges into B only if birch vouches for B in this way. Otherwise B could be a stranger's fleet.
func VouchMessage(nonce [32]byte, summary []byte, key [32]byte) Message {
	return Message{bytes: appendFields(labeled("pace-vouch-v1"), nonce, summary, key)}
}

// HostProofMessage is what a machine signs to prove its key to an administrator who has logged in over ssh.
func HostProofMessage(nonce [32]byte, key [32]byte) Message {
	return Message{bytes: appendFields(labeled("pace-host-proof-v1"), nonce, key)}
}

// Message is what the joining machine signs.
func (r *EnrollRequest) Message() Message {
	return Message{bytes: r.appendSigned(labeled("fastcache-enroll-request-v1"))}
}

// Message is what the leader signs. It binds the answer to one request and one fleet.
func (a *EnrollAnswer) Message(nonce [32]byte, joinerID string, joinerKey [32]byte, fleetID string) Message {
	return Message{bytes: appendFields(labeled("fastcache-enroll-admission-v1"), nonce, joinerID, joinerKey, fleetID,
		uint8(a.Outcome), sha256.Sum256(a.Roster), optional(a.Challenge, a.HasChallenge))}
}

// Message is what a voter of the merging fleet signs.
func (o *MergeOrder) Message() Message {
	return Message{bytes: o.appendSigned(labeled("pace-dissolve-order-v1"))}
}

// CookieFields returns the HMAC input for the nonce of a discovery challenge. By that HMAC, the challenger later
// recognizes its own nonce, and so needs no table of open challenges.
// The input starts with a label too, but it is no Message, because no machine key signs it.
// serial is the challenge's time stamp. The last four arguments describe the beacon that is being challenged.
func CookieFields(serial uint64, challengerFleet, fleetID, node, raftEndpoint, sourceIP string) []byte {
	return appendFields(labeled("fastcache-discovery-cookie-v2"),
		serial, challengerFleet, fleetID, node, raftEndpoint, sourceIP)
}
