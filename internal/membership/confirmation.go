package membership

// This file stores what a machine knows about its fleet's recoveries. Package succession has the rules, and package
// recovery acts on them.
//
// Say the voters are lost, and the operator recovers the fleet on birch, which makes birch the only voter. The operator
// then signs a confirmation, which names birch's key. cedar saves the confirmation, and saves birch's key as its
// VoterToFollow. cedar keeps that until it follows birch.
//
// All of this is part of the machine's record, in formation.json.

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/machine/statedir"
)

// maxFormerAddresses limits the saved addresses of the voters from before a recovery.
// The leader keeps dialing those addresses, because a former voter may return there.
const maxFormerAddresses = 12

var (
	errMoving               = errors.New("this machine is changing its role or fleet")
	errVoterToFollowChanged = errors.New("a newer confirmation names another key")
)

// SaveSuccession lets edit change the confirmation, the voter to follow and related fields, and saves them.
// It fails during a move, which may be changing the same fields.
func (m *Manager) SaveSuccession(edit func(*statedir.Succession) error) error {
	return m.save(func(rec *statedir.Record) error {
		if m.Status().Moving {
			return errMoving
		}
		return edit(&rec.Succession)
	})
}

// Restored reports whether this machine was restored from a backup, and EndRestore has not been called since.
func (m *Manager) Restored() bool { return m.Status().RestoredAt != 0 }

// CheckRestoreConfirmed fails while this machine has the state that it has restored, and an operator has confirmed none
// of that state's voters. Until then, no machine follows, so none can report a signer's removal that the backup lacks.
func (m *Manager) CheckRestoreConfirmed() error {
	status := m.Status()
	hasRestoredState := status.RestoredAt != 0 && status.Fleet.Takeover().NewID == status.NodeID
	isConfirmed := func(voter fleet.Member) bool { return voter.Key.String() == status.confirmedKey }
	if !hasRestoredState || slices.ContainsFunc(status.Fleet.Voters(), isConfirmed) {
		return nil
	}

	return api.Refuse(
		status.Name+" was restored from a backup and is not confirmed yet, so it may lack the removal of a signer",
		"If you have restored it, run on your workstation: pacectl recover --confirm="+status.Key.String()+
			" --via=THIS-HOST --fleet-id="+status.FleetID)
}

// SetResumedEarly saves statedir.Succession.ResumedEarly. It writes nothing if the value stays the same.
func (m *Manager) SetResumedEarly(isEarly bool) error {
	if m.Status().ResumedEarly == isEarly {
		return nil
	}
	return m.SaveSuccession(func(saved *statedir.Succession) error {
		saved.ResumedEarly = isEarly
		return nil
	})
}

// EndRestore records that an operator has checked the restored fleet, and has resumed its rollout.
func (m *Manager) EndRestore() error {
	return m.SaveSuccession(func(saved *statedir.Succession) error {
		saved.RestoredAt = 0
		return nil
	})
}

// AddFormerAddresses saves where other machines knew voters before a recovery. Known addresses are never displaced.
func (m *Manager) AddFormerAddresses(endpoints []string) {
	m.saveOrWarn(func(rec *statedir.Record, _ *Status) {
		rec.FormerAddresses = firstEndpoints(slices.Concat(rec.FormerAddresses, endpoints), maxFormerAddresses)
	})
}

// noteFormerVoters records the addresses of the present voters, before a recovery replaces those voters.
// from is the Status before the move.
func noteFormerVoters(rec *statedir.Record, from *Status) {
	var endpoints []string
	for _, voter := range from.OtherVoters() {
		endpoints = append(endpoints, voter.Endpoints.Fleet)
	}
	// rec.Remembered has the voters' addresses as last saved. The newest addresses come first, so they are kept.
	all := slices.Concat(endpoints, rec.Remembered, rec.FormerAddresses)
	rec.FormerAddresses = firstEndpoints(all, maxFormerAddresses)
}

// noteFormerLabels records this machine's labels, before a recovered state replaces its own. from is as above.
// A state that is still paused by a recovery has given this machine no values, so the labels from before that one stay.
func noteFormerLabels(rec *statedir.Record, from *Status) {
	self, isMember := from.Self()
	keepsEarlier := from.Fleet.Recovery().Paused && rec.FormerLabels.Revision != 0
	if isMember && !keepsEarlier {
		rec.FormerLabels = statedir.FormerLabels{Revision: from.Fleet.Revision(), Labels: self.Labels}
	}
}

// followRecovery records that this machine follows rec.VoterToFollow, or waits for approval in that voter's fleet.
func (m *Manager) followRecovery(rec *statedir.Record, move Move, from *Status) error {
	// A full disk can delay a move for hours, so a newer confirmation may have arrived meanwhile.
	if rec.VoterToFollow == nil || !slices.Contains(move.Target.Keys, rec.VoterToFollow.Key) {
		return errVoterToFollowChanged
	}

	if from.InFleet() {
		noteFormerVoters(rec, from)
		noteFormerLabels(rec, from)
		// Chosen says that an administrator has chosen this fleet. It stays set after a recovery.
		move.Chosen = move.Chosen || from.Chosen
	}
	if from.Mode == formation.Voter { // It becomes a learner, but keeps its old state in case the operator goes back.
		rec.FormerVoter = &statedir.FormerVoter{Epoch: from.Fleet.Epoch(), Revision: from.Fleet.Revision()}
	}
	if err := m.enterFleet(rec, move.Target.FleetID, move); err != nil {
		return err
	}

	if !rec.Unapproved { // A machine that still waits for approval keeps the key, so that it keeps asking.
		rec.VoterToFollow = nil
	}
	return nil
}

// reinstate records that this former voter leads again, with the state that it has kept.
// It fails unless this machine still has that state, and is itself still the voter to follow.
func reinstate(rec *statedir.Record, from *Status) error {
	if rec.FormerVoter == nil || rec.VoterToFollow == nil || rec.VoterToFollow.Key != from.Key {
		return errVoterToFollowChanged
	}
	startRecovery(rec, from, statedir.Recovery{Epoch: rec.FormerVoter.Epoch + 1, From: statedir.FromFormerVoter})
	return nil
}

// startRecovery records that this machine becomes the only voter of its fleet.
func startRecovery(rec *statedir.Record, from *Status, recovery statedir.Recovery) {
	noteFormerVoters(rec, from)
	rec.Recovery = &recovery
	rec.VoterToFollow = nil
	rec.FormerVoter = nil
	rec.FormerLabels = statedir.FormerLabels{}
	rec.Unapproved = false
}

// ConfirmationDigest identifies the confirmation that this machine has saved. It is empty if there is none.
func (status *Status) ConfirmationDigest() string {
	if status.Confirmation == "" {
		return ""
	}
	digest := sha256.Sum256([]byte(status.Confirmation))
	return hex.EncodeToString(digest[:16])
}
