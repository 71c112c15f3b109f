package identity

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// Every beacon reveals a fleet's id, so anybody can copy the id. To tell the real fleet from a copy, the id is the hash
// of a secret. An approval must contain that secret, or the new machine refuses the approval.
//
// Without the secret, this attack would work:
//  1. The voter birch loses its membership, say because its disk was rolled back. It looks for its fleet again.
//  2. An attacker starts a fleet with the same id, and approves birch. birch now has the attacker's state.
//  3. The real fleet's machines still know birch's key as a voter's, so they accept that state from birch.

// hashedSuffix ends every fleet id that NewFleet makes. The protocol also allows ids without the suffix, which have no
// secret and so lack this protection. An attacker gains nothing by dropping the suffix, because that is another id.
const hashedSuffix = "f1ee70"

// NewFleet returns the id and the secret of a new fleet.
func NewFleet(random [16]byte) (id, secret string) {
	secret = hex.EncodeToString(random[:])
	return fleetIDOf(secret), secret
}

// ProvesFleet reports whether secret belongs to the fleet with the id. An id without hashedSuffix needs no proof.
func ProvesFleet(secret, id string) bool {
	if !strings.HasSuffix(id, hashedSuffix) {
		return true
	}
	return fleetIDOf(secret) == id
}

// FleetSecretProof shows that the holder of key knows a fleet's secret, without revealing the secret.
// The proof depends on key, so a machine with another key cannot reuse it.
func FleetSecretProof(secret string, key PublicKey) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte("pace-fleet-secret-proof-v1:" + key.String()))
	return hex.EncodeToString(mac.Sum(nil)[:16])
}

func fleetIDOf(secret string) string {
	hash := sha256.Sum256([]byte("pace-fleet-id-v1:" + secret))
	return hex.EncodeToString(hash[:13]) + hashedSuffix // 26 and 6 hex digits make an id of 32.
}
