package rollout

import (
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/redact"
)

// proofLifetime is how long a signed.KeyProof counts. Somebody may have to touch a hardware key first.
const proofLifetime = 10 * time.Minute

// GetFingerprints lets a workstation find the values of secrets in a folder, before it sends that folder.
//
// A fingerprint can confirm a guess. So the answer has only the secrets that the sender can read anyway.
// For a voter's administrator, that is every secret. A limited login must prove that it has a limited key.
func (s *Service) GetFingerprints(
	ctx context.Context, from api.Sender, request api.FingerprintRequest,
) (api.FingerprintAnswer, error) {
	answer := api.FingerprintAnswer{Fingerprints: redact.NewFingerprints()}
	limit := s.cfg.Signers.LimitOf(request.Signer)
	if from.Limited && len(limit) == 0 { // Its push is refused later.
		return answer, nil
	}

	secrets := secretsInReach(s.node.View(), limit)
	if from.Limited && len(secrets) > 0 {
		if request.Proof == "" {
			answer.Challenge = time.Now().Unix()
			return answer, nil
		}
		if !s.provesKey(request) {
			return api.FingerprintAnswer{}, api.ErrNeedsLimitedKey
		}
	}

	for _, secret := range secrets {
		file, _ := s.signedFile(ctx, secret) // A lost value must not block a push, which may be the repair.
		if document, err := signed.ReadSecret(file); err == nil {
			answer.Fingerprints.Add(secret.Name, document.Value)
		}
	}
	return answer, ctx.Err()
}

// provesKey reports whether the request's key has signed a recent challenge of this fleet.
func (s *Service) provesKey(request api.FingerprintRequest) bool {
	var proof signed.KeyProof
	signer, err := signed.VerifyDocument(signed.KeyProofNamespace, []byte(request.Proof), &proof)
	isRecent := time.Since(time.Unix(proof.Challenge, 0)).Abs() < proofLifetime
	return err == nil && signer == request.Signer && proof.Fleet == s.node.View().FleetID() && isRecent
}

// secretsInReach returns the secrets that a key with this limit can read, as root on its machines.
func secretsInReach(v *fleet.View, limit signed.Limit) (secrets []fleet.Secret) {
	for _, secret := range v.Secrets() {
		if !secret.Removed() && (len(limit) == 0 || isHeldWithin(v, limit, secret)) {
			secrets = append(secrets, secret)
		}
	}
	return secrets
}

func isHeldWithin(v *fleet.View, limit signed.Limit, secret fleet.Secret) bool {
	for m := range v.Members() {
		if (m.Role == fleet.RoleVoter || secret.Selects(m.ID, m.Labels)) && limit.Includes(m.Labels) {
			return true
		}
	}
	return false
}
