package join

import (
	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/formation"
	"pace-node/internal/membership/invite"
)

// An invite pins this machine to one fleet: package formation, which sends the join requests, then accepts only that
// fleet and its voters' keys. The machine first redeems the invite. It sends the invite's secret to a voter, and the
// fleet approves the machine's key in advance. Then the machine sends a normal join request. If the invite is refused,
// that request waits for an operator. But if the refused invite has labels, the machine sends no request.
//
// This file starts and ends the use of an invite. The other parts are:
//   - invite_id.go: the id that the invite gives this machine.
//   - invite_state.go: which join requests the invite forbids meanwhile.
//   - invite_voters.go: which of the invite's voters to trust.
//   - invite_redeem.go: the task that redeems the invite.
//   - invite_command.go: what "pacectl join" waits for, and answers.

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
	inv, err := loadInvite(&f.manager.Env)

	switch {
	case inv == nil && err == nil:
		return nil // There is no invite.
	case dir.Record().Established:
		f.discardMemberInvite(inv, err)
		return nil
	case err != nil:
		return err
	}

	if err := f.checkInvite(inv); err != nil { // The invite is for another fleet than --fleet-id allows.
		f.logIgnoredInvite(err)
		return invite.Remove(dir.Path())
	}
	if option != "" {
		if err := inv.Save(dir.Path()); err != nil {
			return err
		}
	}

	// Set the pin before Loop starts. Otherwise formation could resume a join request to another fleet.
	f.pinInvite(inv)
	return nil
}

// discardMemberInvite is storeInvite for a machine that is already in a fleet, and needs no invite.
// It cannot fail, because neither a damaged invite nor a full disk may keep such a node from starting.
func (f *Finder) discardMemberInvite(inv *invite.Invite, readErr error) {
	if readErr != nil {
		f.logIgnoredInvite(readErr)
	} else if err := f.checkInvite(inv); err != nil {
		f.logIgnoredInvite(err)
	}
	_ = invite.Remove(f.manager.Env.Dir.Path()) // The next start tries again.
}

func (f *Finder) logIgnoredInvite(why error) {
	f.manager.Env.Log.Warn("Ignoring the invite", "error", why.Error())
}

// pinInvite limits this machine's join requests to those that inv allows before any voter has answered.
// Once New has returned, the caller must hold f.mu.
func (f *Finder) pinInvite(inv *invite.Invite) {
	f.invite.restrict(inv)
	f.formation.Invite(inv.Pin(), noSeed, notApproved)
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
		if inv != nil && !f.invite.redeeming() {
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
	ctx := f.invite.replaceTask(f.ctx)
	if f.request != nil {
		// The leader may have found this machine's key on another machine. Allow a new join request, because the
		// operator may have switched that copy off.
		f.request.copied = false
	}

	f.pinInvite(inv)
	f.step(formation.Event{Kind: formation.EvTick}) // Make formation act on the pin now.

	first := make(chan error, 1)
	f.tasks.Go(func() { f.keepRedeeming(ctx, inv, first) })
	return first
}

// DropInvite gives up the invite for "pacectl leave", and reports whether there was one.
// After an error, the invite is still in use.
func (f *Finder) DropInvite() (had bool, err error) {
	f.update(func() { had = f.invite.redeeming() })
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

// finishInvite ends the invite of a machine that is now in a fleet. The caller holds f.mu.
// Unlike DropInvite, it need not wait until the file is deleted, because such a machine joins no other fleet.
func (f *Finder) finishInvite() {
	if !f.invite.redeeming() {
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
	if !f.invite.redeeming() {
		return
	}

	f.invite.reset()
	f.formation.Invite(nil, noSeed, notApproved) // A nil pin ends the invite.
	f.manager.Env.Board.Clear(conditions.InviteFailed)
}
