package recovery

// This file accepts a confirmation, from this machine's administrator or from another machine.
//
// Say the voters are lost, and the operator recovers the fleet on birch. The operator then signs a confirmation, which
// tells all machines to follow birch's key. A machine that accepts the confirmation saves it, and saves that key as its
// VoterToFollow.

import (
	"context"
	"errors"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership"
	"pace-node/internal/membership/succession"
)

// maxHints limits the addresses that this machine takes from one answer.
const maxHints = 4

// confirmation is a signed document that has been read. Nobody has checked yet whether its signer is trusted.
type confirmation struct {
	signed.Confirmation
	document string
	voter    identity.PublicKey
}

func readConfirmation(document string) (c confirmation, err error) {
	c.document = document
	if c.Confirmation, err = signed.ReadConfirmation(document); err != nil {
		return confirmation{}, err
	}
	c.voter, err = identity.ParsePublicKey(c.Key)
	return c, err
}

// refusedError says that the confirmation is unacceptable with the keys that this machine trusts now, so a retry cannot
// help. Other errors come from this machine, such as a full disk, or a failure of the privileged process that keeps
// the trusted keys.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// Confirm saves a confirmation that this machine's administrator has sent. The other machines then fetch it from here.
func (s *Service) Confirm(ctx context.Context, request api.ConfirmRequest) error {
	offered, err := readConfirmation(request.Signed)
	if err != nil {
		return api.Refuse(err.Error(), "")
	}
	status := s.manager.Status()
	if err := checkConfirmable(status, offered.voter); err != nil {
		return err
	}
	if _, err := signed.ParseChain(status.FleetID, request.Signers); err != nil {
		return api.Refuse(err.Error(), "")
	}

	// trust has the signing keys that this machine accepts. save calls the function below with the confirmation that
	// is saved so far, and replaces that confirmation only if the function returns nil.
	trust, err := s.trust(ctx, status.FleetID, request.Signers)
	if err == nil {
		err = s.save(offered, request.Signers, nil, func(saved signed.Confirmation) error {
			// A machine that was just restored may trust no key, and so cannot verify the signer. It then takes the
			// word of its own administrator, as it does for "pacectl recover --follow".
			if len(trust.Keys) == 0 {
				return nil
			}
			return trust.Accept(status.FleetID, offered.Confirmation, saved)
		})
	}
	return explainRefusal(status, err)
}

// explainRefusal tells the operator what to do about an error of Confirm, which may be nil.
func explainRefusal(status *membership.Status, err error) error {
	_, refused := errors.AsType[refusedError](err)
	switch {
	case err == nil:
		return nil
	case !refused:
		return api.Refuse(status.Name+" cannot save the confirmation: "+err.Error(), "Fix that, and try again.")
	case errors.Is(err, succession.ErrNotNewer):
		saved, _ := signed.ReadConfirmation(status.Confirmation)
		return api.Refuse(status.Name+" has a newer confirmation, from "+saved.Signer,
			"Check your clock, and any note above. Otherwise sign with that --key, or get the signer list on this "+
				"workstation: pacectl trust --fleet")
	}
	return api.Refuse(status.Name+" refuses the confirmation: "+err.Error(),
		"Sign with a --key that it trusts, and that has no limit. To see its keys, run there: sudo pacectl trust")
}

// checkConfirmable catches a mistyped key, or a command that was sent to the wrong machine. It is no security check:
// each machine verifies the confirmation's signature itself.
func checkConfirmable(status *membership.Status, key identity.PublicKey) error {
	named, _ := status.Fleet.ByKey(key)
	switch {
	case status.Moving: // This machine is just changing its role or its fleet.
		return errMoving
	case !status.InFleet():
		return api.Refuse(status.Name+" is in no fleet", "Use the machine that you have restored or recovered.")
	case canTakeBack(status, key):
		// The operator undoes an earlier confirmation. Say the voter alder has followed birch's recovery by mistake,
		// and is now a learner. Confirming alder's own key makes alder lead again, with the state that it has kept.
		return nil
	case status.Mode != formation.Voter:
		return api.Refuse(status.Name+" is not a voter", "Use the machine that you have restored or recovered.")
	case named.Role != fleet.RoleVoter:
		return api.Refuse("no voter of "+status.Name+"'s fleet has that key",
			"Use the machine that has the key. To see its key, run there: sudo pacectl key")
	}
	return nil
}

// accept saves another machine's confirmation if package succession agrees, and sets VoterToFollow to its key.
func (s *Service) accept(ctx context.Context, document string, signers, hints []string) error {
	offered, err := readConfirmation(document)
	if err != nil {
		return refusedError{err}
	}

	// The signer list goes first. While this machine was off, the signer may have been added or removed.
	status := s.manager.Status()
	fleetID := status.FleetID
	trust, err := s.trust(ctx, fleetID, signers)
	if err != nil {
		return err
	}

	// Save, and later pass on, only the versions of the signer list that this machine has accepted. A hacked sender
	// could otherwise fill this machine's formation.json with a list of its own.
	return s.save(offered, s.signers.Accepted(fleetID, signers), hints, func(saved signed.Confirmation) error {
		if err := trust.Accept(fleetID, offered.Confirmation, saved); err != nil {
			return err
		}
		if status.RestoredAt != 0 {
			return succession.CheckAfterRestore(offered.Confirmation, status.RestoredAt, time.Now())
		}
		return nil
	})
}

// save stores a confirmation, unless allow refuses to replace the saved one.
// hints are addresses at which the confirmed voter may be. There may be none.
func (s *Service) save(c confirmation, signers, hints []string, allow func(saved signed.Confirmation) error) error {
	err := s.manager.SaveSuccession(func(record *statedir.Succession) error {
		if status := s.manager.Status(); !status.InFleet() || status.FleetID != c.Fleet {
			return refusedError{errors.New("the confirmation is for another fleet")}
		}
		saved, _ := signed.ReadConfirmation(record.Confirmation) // It is zero if none is saved.
		if err := allow(saved); err != nil {
			return refusedError{err}
		}

		record.Confirmation = c.document
		record.Signers = signers
		record.VoterToFollow = &statedir.VoterToFollow{Key: c.voter, Confirmed: true, Endpoints: validHints(hints)}
		return nil
	})
	if err != nil {
		return err
	}

	s.clearProblem()
	s.manager.Env.Log.Warn("An operator has confirmed which voter this machine follows",
		"event", "confirmation-accepted",
		"key", c.Key, "signer", c.Signer, "serial", c.Serial)
	return nil
}

func (s *Service) trust(ctx context.Context, fleetID string, signers []string) (succession.Trust, error) {
	keys, removed, err := s.signers.Trusted(ctx, fleetID, signers)
	return succession.Trust{Keys: keys, Removed: removed}, err
}

func validHints(endpoints []string) (valid []string) {
	for _, endpoint := range endpoints {
		isNew := wire.ValidEndpoint(endpoint) && !slices.Contains(valid, endpoint)
		if isNew && len(valid) < maxHints {
			valid = append(valid, endpoint)
		}
	}
	return valid
}
