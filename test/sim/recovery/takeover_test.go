package recovery

// These tests show who cannot take a machine. Each ends with the same steps done by somebody who may.

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/membership/succession"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// signers returns the next version of the fleet's signer list, signed by the operator.
func (x *shops) signers(chain signed.Chain, add []signed.Key, remove ...signed.Key) signed.Chain {
	x.Helper()
	removed := map[string]int64{}
	for _, key := range remove {
		removed[key.Fingerprint()] = time.Now().Unix()
	}
	chain, err := chain.Sign(x.voter.FleetID(), add, removed, x.ops.Signer)
	x.Must(err)
	return chain
}

// publish gives the fleet the latest version, and waits until the machines that are online have it.
func (x *shops) publish(chain signed.Chain) {
	x.Helper()
	x.Must(x.voter.Do(api.AddSigners.With(api.SignersRequest{Signed: chain.Latest().Signed})))
	x.Equal(sim.Ask(x.voter, api.SurveySigners, api.None{}).Behind, []api.MachineBehind{})
}

func TestAHackedLearnerThatRecoversTakesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		hacked, victim := x.addLearner(x.voter), x.addLearner(x.voter)
		x.recoverAlone(hacked)
		s.Within(searchTime, victim.Reports(recoveredElsewhere))
		for _, m := range []*sim.Machine{x.voter, victim} {
			for _, condition := range m.Health().List() {
				text := condition.Detail + condition.Remedy
				s.Equal(strings.Contains(text, "--confirm") || strings.Contains(text, hacked.Key().String()), false)
			}
		}

		// It signs with a key of its own, and brings a signer list that names that key.
		own := bundletest.NewKey(s.T)
		list, err := signed.Chain{}.Sign(hacked.FleetID(), []signed.Key{own.Public, x.ops.Public}, nil, own.Signer)
		s.Must(err)
		x.show(hacked, hacked.Confirmation(own, time.Now().Unix()), list.Signed()...)
		s.Soon(x.refuses(victim, hacked, "does not trust"), x.refuses(x.voter, hacked, "does not trust"))

		// It puts its key into a real confirmation, or shows one that the operator has signed for another fleet.
		real := x.voter.Confirmation(x.ops, time.Now().Unix())
		x.show(hacked, strings.Replace(real, x.voter.Key().String(), hacked.Key().String(), 1))
		s.Soon(x.refuses(victim, hacked, "forged"))
		other := signed.Confirmation{Fleet: "other", Key: hacked.Key().String(), Serial: time.Now().Unix()}
		foreign, err := other.Sign(x.ops.Signer)
		s.Must(err)
		x.show(hacked, foreign)
		s.Soon(x.refuses(victim, hacked, "another fleet"))
		s.During(time.Minute, x.voter.Leads, victim.Follows(x.voter))

		x.show(hacked, hacked.Confirmation(x.ops, time.Now().Unix())) // control
		s.Within(searchTime, hacked.LeadsAll)
	})
}

func TestAnOldConfirmationTakesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		former, heir, veteran := x.addLearner(x.voter), x.addLearner(x.voter), x.addLearner(x.voter)
		takeOver(s, former, x.voter)
		x.mustConfirm(config.ExitDeferred, former)
		first := former.API().Manager.Status().Confirmation

		// The confirmed voter retires. A machine joins after that, and never meets it.
		former.HandOver(former.MakeVoter(heir))
		s.Must(heir.Demote(former))
		newcomer := s.New()
		s.Cut(sim.Between(newcomer, former))
		newcomer.Trust(x.ops.Public).Start(sim.InvitedBy(heir))
		s.Soon(allFollow(heir, newcomer, former))

		// Then a thief gets the former voter's disk. The thief's node obeys no confirmation.
		s.Must(trust.Locate(former.Dir).Distrust(s.Context(), x.ops.Public.Fingerprint()))
		x.recoverAlone(former)
		s.Within(searchTime, veteran.Reports(recoveredElsewhere), newcomer.Reports(recoveredElsewhere))
		newcomer.Restart()
		s.Soon(newcomer.Follows(heir))
		s.During(time.Minute, allFollow(heir, veteran, newcomer), saved(veteran, first), saved(newcomer, first))

		// It is no better once the fleet has a newer one.
		s.Must(heir.Confirm(x.ops))
		s.Within(searchTime, x.refuses(veteran, former, "newer"), x.refuses(newcomer, former, "newer"))
		s.During(time.Second, allFollow(heir, veteran, newcomer))

		s.Must(former.Confirm(x.ops)) // control
		s.Within(searchTime, former.LeadsAll)
	})
}

func TestALimitedKeyTakesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		hacked, victim := x.addLearner(x.voter), x.addLearner(x.voter)
		staging, colleague := bundletest.NewKey(s.T), bundletest.NewKey(s.T)
		staging.Public.Only = signed.Limit{"env=staging"}
		x.publish(x.signers(nil, []signed.Key{x.ops.Public, staging.Public, colleague.Public}))
		x.recoverAlone(hacked)

		s.Refused(hacked.Confirm(staging), "limited")
		x.show(hacked, hacked.Confirmation(staging, time.Now().Unix()))
		s.Within(searchTime, x.refuses(victim, hacked, "limited"), x.refuses(x.voter, hacked, "limited"))
		s.During(time.Minute, victim.Follows(x.voter))

		s.Must(hacked.Confirm(colleague)) // control
		s.Within(searchTime, hacked.LeadsAll)
	})
}

func TestARemovedSignerTakesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		hacked, victim, off := x.addLearner(x.voter), x.addLearner(x.voter), x.addLearner(x.voter)
		stolen, colleague := bundletest.NewKey(s.T), bundletest.NewKey(s.T)
		before := x.signers(nil, []signed.Key{x.ops.Public, stolen.Public})
		x.publish(before)

		// Before its removal, the key uses up the serials of ten years.
		future := time.Now().AddDate(10, 0, 0).Unix()
		blocker := x.voter.Confirmation(stolen, future)
		s.Must(x.voter.Do(api.ConfirmRecovery.With(api.ConfirmRequest{Signed: blocker})))
		s.Soon(saved(victim, blocker), saved(off, blocker))
		off.Stop()
		s.Soon(func() bool { return !x.voter.API().Manager.Online(x.voter.Entry(off)) })
		after := x.signers(before, []signed.Key{colleague.Public}, stolen.Public)
		x.publish(after)

		x.recoverAlone(hacked)
		forged := hacked.Confirmation(stolen, future+1)
		x.show(hacked, forged, before.Signed()...)
		s.Within(searchTime, x.refuses(victim, hacked, "removed"), x.refuses(x.voter, hacked, "removed"))

		// A machine that has missed the removal applies the signer list first.
		x.voter.Stop()
		x.show(hacked, forged, after.Signed()...)
		s.Within(searchTime, x.refuses(off.Start(), hacked, "removed"))
		s.Now(unmoved(victim), unmoved(off), inEpoch(victim, 0), inEpoch(off, 0))

		// Control: a year's serials are enough.
		nextYear := hacked.Confirmation(colleague, time.Now().Unix()+succession.MaxAhead+1)
		s.Must(hacked.Do(api.ConfirmRecovery.With(api.ConfirmRequest{Signed: nextYear})))
		s.Within(searchTime, hacked.LeadsAll)
	})
}

func TestAStrangerAtTheVotersAddressTakesNobody(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		kiosk := x.addKiosk(x.voter)
		backup := x.voter.Backup()
		x.voter.Crash()

		// This stranger has all but the operator's signature. It has even stolen a backup.
		thief := x.restoreAt(x.voter.Addr, backup)
		s.Within(searchTime, kiosk.Reports("fleet-unreachable", thief.Endpoint())) // So it has asked there.
		s.During(searchTime, unmoved(kiosk), inEpoch(kiosk, 0))
		thief.Crash()

		// This one has a signature, but not the fleet's secret.
		withoutSecret := *backup
		withoutSecret.Record.FleetSecret = strings.Repeat("0", len(backup.Record.FleetSecret))
		impostor := x.restoreAt(x.voter.Addr, &withoutSecret)
		s.Must(impostor.Confirm(x.ops))
		s.During(searchTime, unmoved(kiosk), saved(kiosk, ""))
		s.Refused(kiosk.Follow(impostor, impostor.Endpoint()), "impostor")
		s.Refused(impostor.Connect(sim.Key(1), sim.Addr(160)).Call(wire.MethodRecoveryInfo, nil))
		impostor.Crash()

		s.Must(thief.Start().Confirm(x.ops)) // control
		s.Within(searchTime, kiosk.Follows(thief))
	})
}
