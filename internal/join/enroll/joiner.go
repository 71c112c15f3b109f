package enroll

import (
	"errors"
	"fmt"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Joiner is the joining machine's side of a join request. It signs the request and verifies the answers.
type Joiner struct {
	fleet   string
	request wire.EnrollRequest
}

// NewJoiner prepares a request to join fleet. The nonce must be fresh and random.
func NewJoiner(fleet, id string, key identity.PublicKey, endpoint string, nonce [32]byte) *Joiner {
	request := wire.EnrollRequest{ID: id, Endpoint: endpoint, Role: wire.RoleLearner, Key: key, Nonce: nonce}
	return &Joiner{fleet, request}
}

// Again prepares a retry. It carries the leader's latest challenge, which lets it update the waiting list.
func (a *Joiner) Again(nonce [32]byte, endpoint string) *Joiner {
	retry := &Joiner{a.fleet, a.request}
	retry.request.Nonce, retry.request.Endpoint = nonce, endpoint
	return retry
}

// Request returns the signed request.
func (a *Joiner) Request(key identity.PrivateKey) wire.EnrollRequest {
	r := a.request
	r.Signature = key.Sign(r.Message())
	return r
}

// Answer verifies an answer and returns its outcome. leader is a key that has proved a summary of the fleet.
func (a *Joiner) Answer(answer wire.EnrollAnswer, leader identity.PublicKey) (wire.Outcome, error) {
	r, signer := &a.request, identity.PublicKey(answer.Signer)
	switch {
	case answer.Outcome < wire.OutcomePending || answer.Outcome > wire.OutcomeRevoked,
		(len(answer.Roster) > 0) != (answer.Outcome == wire.OutcomeApproved),
		answer.HasChallenge && answer.Outcome != wire.OutcomePending:
		return 0, errors.New("the answer has unexpected fields")
	case signer != leader:
		return 0, fmt.Errorf("the answer is signed with an unknown key: %s", signer)
	case !identity.Verify(signer, answer.Message(r.Nonce, r.ID, r.Key, a.fleet), answer.Signature):
		return 0, errors.New("the answer's signature is invalid")
	}
	if answer.HasChallenge {
		r.Challenge, r.HasChallenge = answer.Challenge, true
	}
	return answer.Outcome, nil
}

// CheckRoster decodes the roster of an approval, and verifies that it is for this fleet and this machine.
func CheckRoster(raw []byte, fleet, id string, key identity.PublicKey) (wire.Roster, error) {
	r, err := wire.DecodeDocument[wire.Roster](raw)
	switch {
	case err != nil:
		return wire.Roster{}, fmt.Errorf("the approval is invalid: %w", err)
	case r.FleetID != fleet:
		return wire.Roster{}, fmt.Errorf("the approval is for another fleet: %.80q", r.FleetID)
	case !identity.ProvesFleet(r.FleetSecret, fleet):
		return wire.Roster{}, errors.New("the approval comes from an impostor that has copied the fleet's id")
	case r.Self.ID != id || r.Self.Key != key.String():
		return wire.Roster{}, fmt.Errorf("the approval is for another id or key: %.80q", r.Self.ID)
	case len(r.Voters) == 0:
		return wire.Roster{}, errors.New("the approval names no voter")
	}
	for _, v := range r.Voters {
		if _, err := identity.ParsePublicKey(v.Key); err != nil {
			return wire.Roster{}, fmt.Errorf("the approval has an invalid voter %.80q: %w", v.ID, err)
		}
	}
	return r, nil
}
