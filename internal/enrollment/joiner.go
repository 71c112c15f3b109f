package enrollment

import (
	"errors"
	"fmt"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// Joiner is the joining machine's side of a join request. It signs the request and verifies the answers.
type Joiner struct {
	fleet   string
	request wire.EnrollRequest
}

// NewJoiner prepares a request to join fleet. The nonce must be fresh and random.
func NewJoiner(fleet, id string, key identity.PublicKey, endpoint string, nonce [32]byte) *Joiner {
	request := wire.EnrollRequest{ID: id, Endpoint: endpoint, Role: wire.RoleLearner, Key: key, Nonce: nonce}
	return &Joiner{fleet: fleet, request: request}
}

// Again prepares a retry. The copied request includes the challenge, a random value that VerifyAnswer has stored from
// the leader's latest answer. The challenge proves that the retry is new, and not a recording of an old request.
// So the leader updates this machine's entry in its waiting list.
func (j *Joiner) Again(nonce [32]byte, endpoint string) *Joiner {
	retry := &Joiner{fleet: j.fleet, request: j.request}
	retry.request.Nonce = nonce
	retry.request.Endpoint = endpoint
	return retry
}

// Request returns the signed request.
func (j *Joiner) Request(key identity.PrivateKey) wire.EnrollRequest {
	r := j.request
	r.Signature = key.Sign(r.Message())
	return r
}

// VerifyAnswer verifies the leader's answer and returns its outcome. leader is the key that must have signed it.
// VerifyAnswer also stores the answer's challenge in j, for the next retry.
func (j *Joiner) VerifyAnswer(answer wire.EnrollAnswer, leader identity.PublicKey) (wire.JoinState, error) {
	request := &j.request
	signer := identity.PublicKey(answer.Signer)
	knownOutcome := answer.Outcome >= wire.JoinPending && answer.Outcome <= wire.JoinRevoked // the first and last state

	// An approval must have a roster, which lists the fleet's voters, and no other answer may.
	// Only a "pending" answer may have a challenge.
	hasRoster := len(answer.Roster) > 0
	rosterFits := hasRoster == (answer.Outcome == wire.JoinApproved)
	challengeFits := !answer.HasChallenge || answer.Outcome == wire.JoinPending

	switch {
	case !knownOutcome || !rosterFits || !challengeFits:
		return 0, errors.New("the answer has unexpected fields")
	case signer != leader:
		return 0, fmt.Errorf("the answer is signed with an unknown key: %s", signer)
	case !identity.Verify(signer, answer.Message(request.Nonce, request.ID, request.Key, j.fleet), answer.Signature):
		return 0, errors.New("the answer's signature is invalid")
	}

	if answer.HasChallenge {
		request.Challenge = answer.Challenge
		request.HasChallenge = true
	}
	return answer.Outcome, nil
}

// CheckRoster decodes the roster of an approval, and verifies that it is for this fleet and this machine.
func CheckRoster(raw []byte, fleet, id string, key identity.PublicKey) (wire.Roster, error) {
	roster, err := wire.DecodeDocument[wire.Roster](raw)
	switch {
	case err != nil:
		return wire.Roster{}, fmt.Errorf("the approval is invalid: %w", err)
	case roster.FleetID != fleet:
		return wire.Roster{}, fmt.Errorf("the approval is for another fleet: %.80q", roster.FleetID)
	case !identity.ProvesFleet(roster.FleetSecret, fleet):
		// Anybody can copy a fleet's id from a beacon. But the id is the hash of a secret that an impostor lacks.
		return wire.Roster{}, errors.New("the approval comes from an impostor that has copied the fleet's id")
	case roster.Self.ID != id || roster.Self.Key != key.String():
		return wire.Roster{}, fmt.Errorf("the approval is for another id or key: %.80q", roster.Self.ID)
	case len(roster.Voters) == 0:
		return wire.Roster{}, errors.New("the approval names no voter")
	}

	for _, v := range roster.Voters {
		if _, err := identity.ParsePublicKey(v.Key); err != nil {
			return wire.Roster{}, fmt.Errorf("the approval has an invalid voter %.80q: %w", v.ID, err)
		}
	}
	return roster, nil
}
