package membership

// This file lets a machine prove that it knows its fleet's secret. After a recovery, that tells a former member from a
// stranger, although the fleet's state may list neither.

import (
	"crypto/hmac"

	"pace-node/internal/format/identity"
	"pace-node/internal/transport"
)

// Proof shows that this machine knows its fleet's secret. It depends on this machine's key, so no other can reuse it.
func (status *Status) Proof() string {
	return identity.FleetSecretProof(status.fleetSecret, status.Key)
}

// Proves reports whether proof is the Proof of a machine that has this key, and is in this machine's fleet.
func (status *Status) Proves(key identity.PublicKey, proof string) bool {
	return status.InFleet() && hmac.Equal([]byte(proof), []byte(identity.FleetSecretProof(status.fleetSecret, key)))
}

// KnowsFleetSecret reports whether the peer has proved in its Hello that it knows the secret of this machine's fleet.
// Every member does, and so does every former member. That alone gives a machine no rights.
func (m *Manager) KnowsFleetSecret(s *transport.Session) bool {
	return m.Status().Proves(s.Peer(), s.Hello().Proof)
}
