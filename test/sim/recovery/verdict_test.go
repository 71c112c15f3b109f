package recovery

// These tests show that "recover --confirm" claims no more than it has seen.

import (
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestAVoterWithoutALeaderCannotBeConfirmed(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		survivor := x.voter.MakeVoter(x.addLearner(x.voter))
		x.voter.Crash()
		time.Sleep(time.Minute)

		s.Contains(x.mustConfirm(config.ExitNoAnswer, survivor), "pacectl recover")
		s.Now(saved(survivor, ""))

		s.Must(survivor.Recover()) // control
		x.mustConfirm(config.ExitDeferred, survivor)
	})
}

// A learner believes in a lost leader for some seconds. That must not stop an operator or a script that is quick.
func TestConfirmWorksRightAfterTheLeaderIsLost(t *testing.T) {
	for name, lose := range map[string]func(x *shops) (heir *sim.Machine){
		"a learner that was cut off recovers": func(x *shops) *sim.Machine {
			heir := x.addLearner(x.voter)
			x.TCP.Partition(sim.Between(heir, x.voter))
			time.Sleep(time.Minute)
			x.voter.Crash()
			x.Must(heir.Recover())
			return heir
		},
		"the voter is switched off long after a restore": func(x *shops) *sim.Machine {
			heir := x.restoreAt(sim.Addr(150), x.voter.Backup())
			time.Sleep(searchTime)
			x.voter.Crash()
			return heir
		},
	} {
		sim.Sub(t, name, func(s *sim.Sim) {
			x := newShops(s)
			learner := x.addLearner(x.voter)
			heir := lose(x)
			s.Now(func() bool { return learner.API().Manager.Status().HasLeader() })

			_, output := x.confirm(heir, heir)
			s.Contains(output, "follow "+heir.Name)
			s.Now(learner.Follows(heir))
		})
	}
}

func TestConfirmIsRefusedWhileALearnerKeepsItsLeader(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		learner := x.addLearner(x.voter)
		voter := x.restoreAt(sim.Addr(150), x.voter.Backup())
		s.TCP.Firewall(func(from netip.Addr, to netip.AddrPort) bool {
			return from == voter.Addr && to.Addr() == x.voter.Addr
		})

		s.Contains(x.mustConfirm(config.ExitRefused, voter), "because "+learner.Name)
		s.Now(unmoved(learner))
	})
}

func TestConfirmIsUnfinishedWhileAMachineWaitsForApproval(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		x.addLearner(x.voter)
		backup := x.voter.Backup()
		late := x.addKiosk(x.voter)
		x.voter.Crash()

		voter := x.restoreAt(x.voter.Addr, backup)
		s.Must(voter.Confirm(x.ops))
		s.Within(searchTime, late.WaitsAt(voter))
		s.Contains(x.mustConfirm(config.ExitDeferred, voter), "approve")

		s.Must(voter.Approve(late))
		s.Soon(late.Follows(voter))
		x.mustConfirm(config.ExitOK, voter)
	})
}

func TestConfirmFailsWhileAnotherVoterKeepsLeading(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		x.addLearner(x.voter)
		s.Must(trust.Locate(x.voter.Dir).Distrust(s.Context(), x.ops.Public.Fingerprint()))

		voter := x.restoreAt(sim.Addr(150), x.voter.Backup())
		s.Contains(x.mustConfirm(config.ExitFailed, voter, "--force"), x.voter.Name)
		s.Now(x.voter.Leads)

		x.voter.Trust(x.ops.Public) // control
		x.mustConfirm(config.ExitOK, voter, "--force")
	})
}

func TestConfirmFailsIfItsHostGetsANewerConfirmation(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		colleague := bundletest.NewKey(s.T) // The operator's workstation does not know this key.
		x.voter.Trust(colleague.Public)
		learner := x.addLearner(x.voter).Trust(colleague.Public)
		gone := x.addLearner(x.voter)
		gone.Stop()
		s.Must(x.voter.Remove(gone))

		future := gone.Confirmation(colleague, time.Now().AddDate(1, 0, 0).Unix())
		s.Cut(sim.Around(learner))
		s.Must(learner.API().Manager.SaveSuccession(func(saved *statedir.Succession) error {
			*saved = statedir.Succession{
				Confirmation:  future,
				VoterToFollow: &statedir.VoterToFollow{Key: gone.Key(), Confirmed: true},
			}
			return nil
		}))
		time.AfterFunc(10*time.Second, func() { s.TCP.Partition(nil) })
		x.mustConfirm(config.ExitRefused, x.voter)
	})
}

// A machine that does not answer may never have heard of the confirmation.
func TestConfirmFailsWhileAConnectedMachineIsSilent(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		silent := x.addLearner(x.voter)
		hello := sim.JSON(silent.API().Manager.OwnHello(x.voter.Key()))
		silent.Stop()

		var impostor sync.WaitGroup
		defer impostor.Wait()
		impostor.Go(func() {
			silent.Impersonate(searchTime, func(method wire.Method, stream net.Conn) {
				if method == wire.MethodHello {
					netsim.WriteReply(stream, wire.StatusOK, hello)
				}
			})
		})
		time.Sleep(time.Minute)
		s.Contains(x.mustConfirm(config.ExitFailed, x.voter), silent.Name)

		impostor.Wait()
		s.Soon(silent.Start().Follows(x.voter)) // control
		x.mustConfirm(config.ExitOK, x.voter)
	})
}

func TestTheHighestSerialBlocksOnlyUntilItsSignerIsRemoved(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		learner := x.addLearner(x.voter)
		stolen := bundletest.NewKey(s.T)
		before := x.signers(nil, []signed.Key{x.ops.Public, stolen.Public})
		x.publish(before)

		blocker := x.voter.Confirmation(stolen, signed.MaxConfirmationSerial)
		x.show(learner, blocker)
		s.Soon(saved(x.voter, blocker))
		s.Contains(x.mustConfirm(config.ExitRefused, x.voter), stolen.Public.Fingerprint())

		x.publish(x.signers(before, nil, stolen.Public))
		x.useWorkstation(before) // It gets the removal from the voter.
		x.mustConfirm(config.ExitOK, x.voter)
	})
}
