//go:build nightly

package recovery

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"pace-node/internal/fleet"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

func TestDeadMachinesDoNotDelayARestoreAtANewAddress(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		s.UDP.Set(netsim.Knobs{})
		var live []*sim.Machine
		for range 20 {
			live = append(live, x.addLearner(x.voter))
		}
		isDead := map[netip.Addr]bool{}
		for i := 1000; i < 1395; i++ {
			isDead[sim.Addr(i)] = true
			member := fleet.NewMember{
				ID: sim.ID(i), Key: sim.Key(i).Public(), Name: fmt.Sprint("pc-", i),
				Endpoints: sim.Endpoints(sim.Addr(i)), Format: fleet.Format,
			}
			approve := fleet.Approve{Member: member}
			_, err := x.voter.Propose(s.Context(), fleet.NewCommand(approve, x.voter.Key().String(), time.Now().Unix()))
			s.Must(err)
		}
		s.Cut(func(a, b netip.Addr) bool { return isDead[a] || isDead[b] })
		backup := x.voter.Backup()
		x.voter.Crash()

		voter := x.restoreAt(sim.Addr(100), backup)
		s.Must(voter.Confirm(x.ops))
		var followers []sim.Check
		for _, m := range live {
			followers = append(followers, m.LedBy(voter))
		}
		s.Within(2*time.Minute, followers...)
	})
}
