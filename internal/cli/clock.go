package cli

// Signatures are ordered by the signer's clock. So the workstation compares its clock with the leader's first.

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/workstation"
	fleetstate "pace-node/internal/fleet"
	"pace-node/internal/limit"
	"pace-node/internal/signed"
)

func (a *app) now() time.Time { return time.Now().Add(a.ClockError) }

// describeClocks names both clocks, given how far the leader's is ahead of this computer's.
func (a *app) describeClocks(leaderAhead time.Duration) string {
	now := a.now()
	return fmt.Sprintf("this computer's clock shows %s, and the leader's shows %s",
		fleetstate.FormatTime(now), fleetstate.FormatTime(now.Add(leaderAhead)))
}

// checkClocks fails if this computer and the leader disagree about the time. Call it before signing a timestamp.
func (a *app) checkClocks(f *fleet) error {
	if f.leaderAhead.Abs() <= fleetstate.MaxClockSkew {
		return nil
	}

	hint := "Correct the wrong clock, and try again. On this computer: " + api.Command(api.SyncClock)
	if f.Leader != nil {
		hint = "Correct the wrong clock, here or on the leader " + api.Word(f.Leader.Name) +
			", and try again. On this computer: " + api.Command(api.SyncClock)
	}
	return refusal("clock-skewed", hint, "nothing was signed, because the clocks differ by over a minute: %s",
		a.describeClocks(f.leaderAhead))
}

// nextSerial returns the serial for a new bundle. own is the key that will sign it.
func (a *app) nextSerial(f *fleet, own ssh.PublicKey) (int64, error) {
	pushes := f.pushes()
	if len(pushes) == 0 {
		return a.serialAfter(f)
	}

	// The push with the latest date is not the newest one, if the machines have refused the newest as too old.
	latest := slices.MaxFunc(pushes, func(a, b api.Pushed) int { return cmp.Compare(a.At, b.At) })
	last := latest.At
	serial, err := a.serialAfter(f, f.Rollout.Serial, last)
	if err != nil || serial > last {
		return serial, err
	}

	// That bundle was signed while the leader's clock was wrong too, and machines refuse anything older.
	// A hacked leader could invent that date to obtain a high serial, so require a trusted signature on it.
	signedAt := fleetstate.FormatTime(time.Unix(last, 0))
	if header, err := a.verifiedPush(f, latest.Number, own); err == nil && header.Serial == last {
		a.note("push #%d is dated %s, which is in the future. This one is dated a second later",
			latest.Number, signedAt)
		return last + 1, nil
	}
	a.note("push #%d is dated %s. Until then, machines that trust its signer refuse this one. "+
		"If they do, ask that signer to push", latest.Number, signedAt)
	return serial, nil
}

// serialAfter returns a serial for a new bundle or secret, above the serials in earlier, which come from the fleet.
// Over ssh, it is also above those that this workstation has signed. Otherwise a host could obtain a high serial for
// one bundle, and later replace the next bundle with it.
func (a *app) serialAfter(f *fleet, earlier ...int64) (serial int64, err error) {
	serial = signed.NextSerial(a.now(), earlier...)
	if a.via != "" {
		err = workstation.Update(func(d *workstation.State) error {
			known := d.Fleets[f.FleetID]
			serial = max(serial, signed.NextSerial(a.now(), known.Serial))
			known.Serial = serial
			d.Fleets[f.FleetID] = known
			return nil
		})
	}
	if err != nil {
		return 0, err
	}
	return serial, a.awaitSerial(f, serial)
}

// awaitSerial waits until serial is close enough to the leader's clock to be accepted.
// Each signature adds at least a second to the serial, so many in a row can run ahead of the clock.
func (a *app) awaitSerial(f *fleet, serial int64) error {
	const noticeable = 3 * time.Second

	latestAccepted := a.now().Add(f.leaderAhead + fleetstate.MaxClockSkew)
	wait := time.Unix(serial, 0).Sub(latestAccepted)
	if wait > noticeable {
		a.progress("waiting %s, because an earlier signature is ahead of the leader's clock", api.Span(wait))
	}
	if wait > 0 && !limit.Sleep(a.ctx, wait) {
		return a.ctx.Err()
	}
	return nil
}
