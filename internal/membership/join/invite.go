package join

import (
	"context"
	"errors"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/membership"
	"pace-node/internal/membership/invite"
	"pace-node/internal/transport"
	"pace-node/internal/util/display"
	"pace-node/internal/util/limit"
	"pace-node/internal/util/suggest"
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

// joinTimeout is how long pacectl join waits. The node keeps trying after that.
const joinTimeout = 25 * time.Second

// Arguments of formation's Invite method, while no voter has answered.
const (
	noSeed      = "" // There is no address yet to send the join request to.
	notApproved = false
)

var redeemRetry = limit.Backoff{First: 2 * time.Second, Max: time.Minute}

// redemption is the answer of one of the invite's voters.
type redemption struct {
	endpoint string
	leader   identity.PublicKey
	refused  string // why the invite was refused; empty if this machine is approved
}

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

// keepRedeeming redeems the invite again and again until ctx ends, and sends the first result to first.
// It goes on even after an approval, because the next leader may have a key that is not pinned yet.
func (f *Finder) keepRedeeming(ctx context.Context, inv *invite.Invite, first chan<- error) {
	f.manager.KeepSeeds(inv.Names()) // Save the invite's DNS names, to find the fleet again later.
	first <- f.tryInvite(ctx, inv)
	for attempts := 1; ; attempts++ {
		select {
		case <-time.After(redeemRetry.Delay(attempts)):
		case <-f.retryInvite:
			attempts = 0
		case <-ctx.Done():
			return
		}
		_ = f.tryInvite(ctx, inv) // A health check shows the error.
	}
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

// tryInvite redeems the invite once, and tells formation. It returns nil if approved, or if the invite was dropped.
func (f *Finder) tryInvite(ctx context.Context, inv *invite.Invite) (problem error) {
	var answer *redemption
	check, err := f.checkVoters(ctx, inv)
	if err == nil {
		answer, err = f.askVoters(ctx, inv, check)
	}

	f.update(func() {
		if ctx.Err() != nil {
			return
		}

		f.unconfirmed = check.disowned
		switch {
		case errors.Is(err, errCopy):
			problem = errCopy
			f.manager.Env.Board.RaiseWith(conditions.InviteFailed, "Cannot use the invite: "+errCopy.Text,
				suggest.Command(suggest.ResetService))
			return
		case api.HasCode(err, wire.CodeRevoked):
			problem = errRemoved
			f.manager.Env.Board.RaiseWith(conditions.InviteFailed, "Cannot use the invite: "+errRemoved.Text,
				suggest.Command(suggest.ResetService))
			return
		case api.HasCode(err, wire.CodeNewerFormat):
			const why = "this version of pace-node is too old for the fleet"
			const advice = "Upgrade this machine, and its image. It then joins with the same invite"
			problem = api.Refuse("cannot use the invite: "+why, advice+".")
			f.manager.Env.Board.RaiseWith(conditions.InviteFailed, "Cannot use the invite: "+why+". "+advice,
				"pace-node --version")
			return
		case answer == nil: // No voter has answered. An invite names at least one voter, so err is set.
			problem = api.Busy("cannot use the invite yet: "+display.Sentence(err.Error()),
				"the node keeps trying. To give up, run: pacectl leave")
			f.manager.Env.Board.RaiseWith(conditions.InviteFailed, "Cannot use the invite yet: "+err.Error(),
				suggest.Command("pacectl doctor {host}", inv.Voters[0].Endpoint))
			return
		case answer.refused != "" && f.needsInvite:
			why := answer.refused + ", and its labels come only with a valid invite"
			problem = api.Refuse(why, "create a new one on a voter: sudo pacectl invite")
			f.manager.Env.Board.Raise(conditions.InviteFailed, "The invite was refused: "+why)
			return
		case answer.refused != "":
			// Do not return here. The machine still sends a join request, which an operator can approve.
			why := answer.refused + ", so this machine needs approval to join"
			problem = api.Refuse(why, "on a voter, run sudo pacectl approve, or create a new one: sudo pacectl invite")
			f.manager.Env.Board.Raise(conditions.InviteFailed, "The invite was refused: "+why)
		default:
			f.needsInvite = false
			f.manager.Env.Board.Clear(conditions.InviteFailed)
		}

		pin := inv.Pin()
		pin.Keys = append(pin.Keys, answer.leader) // A voter of the invite vouches for the leader.
		pin.Keys = slices.DeleteFunc(pin.Keys, check.disowns)
		approved := problem == nil
		f.formation.Invite(pin, answer.endpoint, approved)
		f.step(formation.Event{Kind: formation.EvTick}) // Make formation contact that voter now.
	})
	return problem
}

// askVoters redeems the invite at one voter after the other, until one approves. One refusal is not final, because that
// voter may be behind. If no voter approves, it returns the first refusal and the first error, which may each be nil.
func (f *Finder) askVoters(ctx context.Context, inv *invite.Invite,
	check voterCheck) (refusal *redemption, failure error) {
	for _, endpoint := range check.endpoints {
		answer, err := f.redeem(ctx, inv, endpoint, check)
		if errors.Is(err, errCopy) || api.HasCode(err, wire.CodeNewerFormat, wire.CodeRevoked) {
			return nil, err // No other voter would approve.
		}

		switch {
		case err != nil:
			if failure == nil {
				failure = voterError(endpoint, err)
			}
		case answer.refused == "":
			return answer, nil
		case refusal == nil:
			refusal = answer
		}
	}
	return refusal, failure
}

// redeem sends the secret to endpoint, but only after the machine there has proved a key that check has confirmed.
func (f *Finder) redeem(ctx context.Context, inv *invite.Invite, endpoint string,
	check voterCheck) (*redemption, error) {
	session, err := f.dialInviteVoter(ctx, inv, endpoint)
	if err != nil {
		return nil, err
	}
	defer session.Close(nil)
	if check.disowns(session.Peer()) {
		return nil, errUnconfirmed
	}

	answer, err := membership.CallJSON[wire.RedeemAnswer](ctx, session, wire.MethodRedeem,
		wire.RedeemRequest{Fleet: inv.Fleet, ID: f.manager.Env.ID, Secret: inv.Secret[:], Format: fleet.Format})
	if err != nil {
		return nil, err
	}
	leader, err := identity.ParsePublicKey(answer.LeaderKey)
	if err != nil {
		return nil, err
	}
	return &redemption{endpoint: endpoint, leader: leader, refused: wire.Printable(answer.Refused)}, nil
}

// probeForCopy reports whether the other end is a copy of this machine: another running node with the same key.
// If the key is the same, it exchanges hellos, because this machine may also have dialed itself.
func (f *Finder) probeForCopy(ctx context.Context, session *transport.Session) bool {
	if session.Peer() != f.manager.Env.Key.Public() {
		return false
	}
	if err := f.manager.Hello(ctx, session); err != nil {
		return false
	}
	other, _, _ := session.Hello()
	return other.Instance != f.manager.OwnHello(session.Peer()).Instance
}

// probeForCopyAt dials endpoint, and reports whether a copy of this machine answers there.
func (f *Finder) probeForCopyAt(ctx context.Context, endpoint string) bool {
	session, err := f.dial(ctx, endpoint)
	if err != nil {
		return false
	}
	defer session.Close(nil)
	return f.probeForCopy(ctx, session)
}

// Join uses the invite that pacectl join has stored, and returns a sentence for the operator.
//
// sent is the text of that invite. Say birch joins with an earlier invite just after pacectl has stored this one.
// birch then deletes the file, so it checks its fleet against sent. Only a stored invite can make a machine join.
func (f *Finder) Join(ctx context.Context, sent string, wait bool) (string, error) {
	dir := f.manager.Env.Dir.Path()
	inv, err := invite.Load(dir)
	joinedBefore := f.manager.Status().Established
	if inv == nil && joinedBefore {
		inv, err = invite.Parse(sent)
	}
	if inv == nil {
		if err == nil {
			err = errors.New("no invite is stored in " + dir)
		}
		return "", err
	}

	if f.checkInvite(inv) == nil && !joinedBefore {
		first := f.useInvite(inv)
		if !wait {
			return "The invite is stored, but the fleet may still refuse it. To check, run: pacectl status", nil
		}
		if err := f.awaitJoin(ctx, first); err != nil {
			return "", err
		}
	}

	// The returns above keep the invite, because the node goes on trying it. From here on, the machine is in a fleet
	// or cannot use the invite, so the invite is no longer needed.
	removeErr := invite.Remove(dir)

	// This second check reports an invite that was not usable above. It also fails if somebody has changed this
	// machine's own fleet of one during awaitJoin, because the machine then stays in that fleet.
	if err := f.checkInvite(inv); err != nil {
		return "", err
	}
	if joinedBefore && len(inv.Names()) > 0 {
		f.manager.KeepSeeds(inv.Names())
	}
	if wait {
		if err := f.awaitLeader(ctx); err != nil {
			return "", err
		}
	}

	// A machine that had already joined did not redeem the invite, so it has skipped these checks.
	if wait && joinedBefore {
		if err := f.checkNotCopied(ctx, inv); err != nil {
			return "", err
		}
		if err := f.checkOwnVoters(ctx, inv); err != nil {
			return "", err
		}
	}
	return f.manager.Status().Name + " has joined the fleet.", removeErr
}

// checkNotCopied returns errCopy if another running machine has this machine's key.
// A copy of a machine that had already joined sends no join request, so the leader cannot refuse it.
func (f *Finder) checkNotCopied(ctx context.Context, inv *invite.Invite) error {
	// If the invite lists this machine's key as a voter's, this machine may be a copy of that voter. So dial the voter.
	for _, voter := range inv.Voters {
		if voter.Key != f.manager.Env.Key.Public() {
			continue
		}
		if f.probeForCopyAt(ctx, voter.Endpoint) {
			return errCopy
		}
	}

	for _, session := range f.manager.VoterSessions() {
		if err := f.manager.Hello(ctx, session); err != nil {
			continue // awaitLeader has found a voter that answers.
		}
		// A voter sets Cloned if another running machine uses this machine's key.
		if answer, _, _ := session.Hello(); answer.Cloned {
			return errCopy
		}
	}
	return nil
}

// awaitLeader waits until the leader's state lists this machine. A saved approval alone may be years old.
func (f *Finder) awaitLeader(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.CallTimeout)
	defer cancel()

	_, err := f.manager.Wait(ctx, func(status *membership.Status) bool {
		_, listed := status.Self()
		return listed && status.HasLeader()
	})
	if err != nil {
		return api.Busy("this machine was approved, but has no contact with the fleet's leader and keeps trying",
			"To see why, run: pacectl status")
	}
	return nil
}

// awaitJoin waits for the first attempt to redeem the invite, and then until this machine is in the fleet.
func (f *Finder) awaitJoin(ctx context.Context, first <-chan error) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	select {
	case err := <-first:
		if err != nil {
			return err
		}
	case <-ctx.Done():
	}

	status, err := f.manager.Wait(ctx, func(status *membership.Status) bool {
		return status.Established || f.refusedAsCopy()
	})
	if err != nil {
		return api.Busy("this machine has not joined yet and keeps trying", "To see why, run: pacectl status")
	}
	if !status.Established {
		return errCopy
	}
	return nil
}
