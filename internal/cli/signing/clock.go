package signing

// Each signed bundle or secret has a serial: the signer's clock in Unix seconds, raised above all earlier serials.
// Machines refuse a lower serial than they have seen, so a wrong clock would block later pushes. The workstation
// therefore compares its clock with the leader's before it signs.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/terms"
	"pace-node/internal/util/async"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
	"pace-node/internal/util/suggest"
)

// DescribeClocks returns a phrase with this computer's time and the leader's time.
func DescribeClocks(s *session.Session, leaderAhead time.Duration) string {
	now := s.Now()
	return fmt.Sprintf("this computer's clock shows %s, and the leader's shows %s",
		terms.FormatTime(now), terms.FormatTime(now.Add(leaderAhead)))
}

// CheckClocks fails if this computer and the leader disagree about the time. Call it before signing a timestamp.
func CheckClocks(s *session.Session, f *session.Fleet) error {
	if f.LeaderAhead.Abs() <= terms.MaxClockSkew {
		return nil
	}

	hint := "Correct the wrong clock, and try again. On this computer: " + suggest.Command(suggest.SyncClock)
	if f.Leader != nil {
		hint = "Correct the wrong clock, here or on the leader " + display.Word(f.Leader.Name) +
			", and try again. On this computer: " + suggest.Command(suggest.SyncClock)
	}
	return ui.Refusal(api.CodeClockSkewed, hint, "nothing was signed, because the clocks differ by over a minute: %s",
		DescribeClocks(s, f.LeaderAhead))
}

// NextSerial returns the serial for a new bundle. own is the key that will sign it.
func NextSerial(s *session.Session, f *session.Fleet, own ssh.PublicKey) (int64, error) {
	byOtherLimitedKey := func(push api.Pushed) bool { return push.Limited && push.Signer != ssh.FingerprintSHA256(own) }
	pushes := slicesx.Filter(f.Pushes(), func(push api.Pushed) bool { return !byOtherLimitedKey(push) })

	// The new serial must also exceed the serials (push.At) of the pushes by other limited keys. But these count only
	// up to the leader's time, because a stolen limited key could date its push far ahead.
	//
	// Say CI has pushed to birch. birch then refuses bundles that were signed before it began that push. So a bundle
	// from a computer with a slow clock would be refused.
	leaderTime := s.Now().Add(f.LeaderAhead).Unix()
	var highestLimited int64
	for _, push := range f.Pushes() {
		if byOtherLimitedKey(push) {
			highestLimited = max(highestLimited, min(push.At, leaderTime))
		}
	}
	if len(pushes) == 0 {
		return SerialAfter(s, f, highestLimited)
	}

	// The newest push, which comes first in pushes, need not have the highest serial. An older push may be dated later.
	// Pass both serials, because SerialAfter ignores the highest one if that is far in the future.
	highest := slices.MaxFunc(pushes, func(a, b api.Pushed) int { return cmp.Compare(a.At, b.At) })
	newest := pushes[0]
	serial, err := SerialAfter(s, f, newest.At, highest.At, highestLimited)
	if err != nil || serial > highest.At {
		return serial, err
	}

	// The highest serial is in the future, because the signer's and the leader's clocks were both wrong. Machines
	// refuse any lower serial, so the new one must exceed it. But a hacked leader could invent that serial, so require
	// a trusted signature on it.
	signedAt := terms.FormatTime(time.Unix(highest.At, 0))
	if verified, err := verifiedSerial(s, f, highest.Number, own); err == nil && verified == highest.At {
		s.UI.Note("push #%d is dated %s, which is in the future. This one is dated a second later",
			highest.Number, signedAt)
		// The workstation does not save this serial. SerialAfter would ignore it anyway, while it is far in the future.
		return highest.At + 1, nil
	}

	signers, _ := reportedSigners(s)
	if removedAt, removed := signers.Removed[highest.Signer]; removed && removedAt < serial {
		return serial, nil // A removed key's serials count only up to its removal.
	}

	// The highest serial cannot be verified, so keep the lower serial, and warn that machines may refuse it.
	s.UI.Note("push #%d is dated %s. Until then, machines that trust its signer refuse this one. "+
		"If they do, ask that signer to push", highest.Number, signedAt)
	return serial, nil
}

// SerialAfter returns a serial for a new bundle or secret. It exceeds the serials in earlier, which the fleet reported.
// It ignores those that are far in the future, and may sleep until the leader would accept the new serial.
//
// The serial also exceeds the time of each signer's removal. Machines count a removed key's serials up to that time,
// so they would ignore a label that is signed in the same second, or with a slower clock.
//
// Over ssh, SerialAfter also saves the serial that it returns, and the next one exceeds it. Otherwise a hacked host
// could get one bundle signed with a high serial, and later replay it over a newer bundle.
func SerialAfter(s *session.Session, f *session.Fleet, earlier ...int64) (serial int64, err error) {
	signers, _ := reportedSigners(s) // A list that cannot be read must not prevent a push.
	serial = signed.NextSerial(s.Now(), slices.AppendSeq(slices.Clone(earlier), maps.Values(signers.Removed))...)
	if s.Via.Host != "" {
		err = workstation.Update(func(state *workstation.State) error {
			known := state.Fleets[f.FleetID]
			serial = max(serial, signed.NextSerial(s.Now(), known.Serial))
			known.Serial = serial
			state.Fleets[f.FleetID] = known
			return nil
		})
	}
	if err != nil {
		return 0, err
	}
	return serial, awaitSerial(s, f, serial)
}

// awaitSerial waits until serial is close enough to the leader's clock to be accepted.
// Each signature adds at least a second to the serial, so many in a row can run ahead of the clock.
func awaitSerial(s *session.Session, f *session.Fleet, serial int64) error {
	const noticeable = 3 * time.Second

	latestAccepted := s.Now().Add(f.LeaderAhead + terms.MaxClockSkew)
	wait := time.Unix(serial, 0).Sub(latestAccepted)
	if wait > noticeable {
		s.UI.Progress("waiting %s, because an earlier signature is ahead of the leader's clock", display.Span(wait))
	}
	if wait <= 0 {
		return nil
	}
	if !async.Sleep(s.Ctx, wait) {
		return s.Ctx.Err()
	}
	return nil
}

// FleetToSignFor fetches the fleet for a command that signs a timestamp, and compares the clocks.
func FleetToSignFor(s *session.Session) (*session.Fleet, error) {
	f, err := KnownFleet(s)
	if err != nil {
		return nil, err
	}
	return f, CheckClocks(s, f)
}
