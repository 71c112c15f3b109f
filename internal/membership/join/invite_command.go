package join

import (
	"context"
	"errors"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/membership"
	"pace-node/internal/membership/invite"
)

// joinTimeout is how long pacectl join waits. The node keeps trying after that.
const joinTimeout = 25 * time.Second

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
