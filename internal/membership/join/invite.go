package join

import (
	"context"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/formation"
	"pace-node/internal/membership/invite"
)

// An invite pins this machine to one fleet: package formation, which sends the join requests, then accepts only that
// fleet and its voters' keys. The machine first redeems the invite. It sends the invite's secret to a voter, and the
// fleet approves the machine's key in advance. Then the machine sends a normal join request. If the invite is refused,
// that request waits for an operator.
//
// If the invite has labels, the machine joins only if the fleet accepts the invite. "pacectl join" has already saved
// those labels in the executor's files, but an operator's approval would not assign them.
// Scripts would then see labels that the fleet does not know.
//
// The invite names the fleet's voters, but some may have been removed since. So the machine first asks them about each
// other (checkVoters). If alder says that birch is no longer a voter, birch is disowned: it gets neither the secret nor
// a join request. f.unconfirmed holds the keys that are disowned, or not checked yet.
//
// A copy is another running machine with this machine's key, usually from the same disk image. It causes errCopy.

// Arguments of formation's Invite method, while no voter has answered.
const (
	noSeed      = "" // There is no address yet to send the join request to.
	notApproved = false
)

// storeInvite prepares the invite when the node starts. The invite of --join replaces a stored one.
// If the invite is usable, storeInvite saves it and pins its fleet. If it is for the wrong fleet, or this machine is
// already in a fleet, storeInvite deletes the stored invite. An unreadable invite is an error only outside a fleet.
func (f *Finder) storeInvite() error {
	dir := f.manager.Env.Dir
	option := f.manager.Env.Settings.Join
	inv, readErr := invite.Load(dir.Path())
	if option != "" {
		inv, readErr = invite.Parse(option)
	}

	// An established machine is already in a fleet, and needs no invite. So neither a damaged invite nor a full disk
	// may keep its node from starting.
	established := dir.Record().Established
	if inv == nil && readErr == nil {
		return nil // There is no invite.
	}
	if readErr != nil && !established {
		return readErr
	}

	whyUnusable := readErr
	if readErr == nil {
		whyUnusable = f.checkInvite(inv)
	}
	if whyUnusable != nil {
		f.manager.Env.Log.Warn("Ignoring the invite", "error", whyUnusable.Error())
	}

	switch {
	case established:
		_ = invite.Remove(dir.Path()) // The next start tries again.
		return nil
	case whyUnusable != nil: // The invite is for another fleet than --fleet-id allows.
		return invite.Remove(dir.Path())
	case option != "":
		if err := inv.Save(dir.Path()); err != nil {
			return err
		}
	}

	f.unconfirmed = keysToConfirm(inv)
	f.needsInvite = len(inv.Labels) > 0 // With labels, send no join request until the fleet accepts the invite.
	// Set the pin before Loop starts. Otherwise formation could resume a join request to another fleet.
	f.formation.Invite(inv.Pin(), noSeed, notApproved)
	return nil
}

// checkInvite fails if --fleet-id names another fleet than the invite, or if this machine is in another fleet.
func (f *Finder) checkInvite(inv *invite.Invite) error {
	return inv.Check(f.manager.Env.Dir.Record(), f.manager.Env.Settings.FleetID)
}

// resumeInvite continues with the stored invite after a start.
func (f *Finder) resumeInvite() {
	inv, _ := invite.Load(f.manager.Env.Dir.Path()) // storeInvite has reported any error.
	f.update(func() {
		// If "pacectl join" came first, it waits for the result of its own attempt. Do not cancel that attempt.
		if inv != nil && f.stopInvite == nil {
			f.startRedeeming(inv)
		}
	})
}

// useInvite replaces the current invite. The channel receives the result of the first attempt.
func (f *Finder) useInvite(inv *invite.Invite) (first <-chan error) {
	f.update(func() { first = f.startRedeeming(inv) })
	return first
}

// startRedeeming is useInvite for a caller that holds f.mu.
func (f *Finder) startRedeeming(inv *invite.Invite) <-chan error {
	if f.stopInvite != nil {
		f.stopInvite()
	}
	ctx, cancel := context.WithCancel(f.ctx)
	f.stopInvite = cancel
	if f.request != nil {
		// The leader may have found this machine's key on another machine. Allow a new join request, because the
		// operator may have switched that copy off.
		f.request.copied = false
	}

	f.unconfirmed = keysToConfirm(inv)
	f.needsInvite = len(inv.Labels) > 0
	f.formation.Invite(inv.Pin(), noSeed, notApproved)
	// Invite only stores the pin, and formation acts only on an event. A tick makes it act on the pin now.
	f.step(formation.Event{Kind: formation.EvTick})

	first := make(chan error, 1)
	f.tasks.Go(func() { f.keepRedeeming(ctx, inv, first) })
	return first
}

// DropInvite deletes the invite, and reports whether there was one. After an error, the invite is still in use.
func (f *Finder) DropInvite() (had bool, err error) {
	f.update(func() { had = f.stopInvite != nil })
	if !had {
		return false, nil
	}

	// Delete the file first. While it exists, the next start would join with it.
	if err := invite.Remove(f.manager.Env.Dir.Path()); err != nil {
		return true, api.Refuse("cannot delete the stored invite: "+err.Error(),
			"Check the disk, and then run pacectl leave again.")
	}
	f.update(f.stopRedeeming)
	return true, nil
}

// dropInvite stops redeeming the invite, and deletes it. The caller holds f.mu.
func (f *Finder) dropInvite() {
	if f.stopInvite == nil {
		return
	}

	f.stopRedeeming()
	// Delete the file in the background, so that f.mu is not held while the disk works. Close waits for this task.
	f.tasks.Go(func() {
		if err := invite.Remove(f.manager.Env.Dir.Path()); err != nil {
			f.manager.Env.Log.Warn("Cannot delete the invite", "error", err.Error())
		}
	})
}

// stopRedeeming forgets the invite, if there is one. The caller holds f.mu.
func (f *Finder) stopRedeeming() {
	if f.stopInvite == nil {
		return
	}

	f.stopInvite()
	f.stopInvite = nil
	f.unconfirmed = nil
	f.needsInvite = false
	f.formation.Invite(nil, noSeed, notApproved) // A nil pin ends the invite.
	f.manager.Env.Board.Clear(conditions.InviteFailed)
}
