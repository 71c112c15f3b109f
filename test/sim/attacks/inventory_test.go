package attacks

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"pace-node/internal/cli"
	"pace-node/internal/format/wire"
	"pace-node/internal/node"
	"pace-node/test/sim"
)

// inventory returns where Ansible would connect for each name, according to a voter.
func inventory(s *sim.Sim, voter *sim.Machine, selector ...string) map[string]string {
	var out strings.Builder
	env := cli.Env{Host: sim.Workstation{}, Node: voter.API().AsAdmin, Stdout: &out, Stderr: io.Discard}
	args := append([]string{"machines", "--format=ansible", "--state-dir=" + s.TempDir()}, selector...)
	if cli.Run(s.Context(), env, args) != 0 {
		return nil
	}

	var groups map[string]struct{ Hosts map[string]map[string]string }
	s.Must(json.Unmarshal([]byte(out.String()), &groups))
	addresses := map[string]string{}
	for name, variables := range groups["all"].Hosts {
		addresses[name] = variables["ansible_host"]
	}
	return addresses
}

func TestLearnerCannotSendAnsibleToAnotherMachine(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader := s.Founder(sim.Named("core"))
		voter := leader.AddVoter(sim.Named("spare"))
		db := leader.AddLearner(sim.Named("db"))
		lab := leader.AddLearner(sim.Named("lab"), func(c *node.Config) { c.Settings.Advertise = db.Addr.String() })
		s.Soon(func() bool { return len(inventory(s, voter)) == 4 })

		want := map[string]string{
			"core": leader.Addr.String(), "spare": voter.Addr.String(),
			"db": db.Addr.String(), "lab": lab.Addr.String(),
		}
		s.Equal(inventory(s, voter), want)

		// The lab moves into a container on the database, whose node is stopped.
		db.Stop()
		lab.Stop()
		announcement := wire.Announce{Name: "lab", Format: leader.Entry(lab).Format, Endpoints: sim.Endpoints(lab.Addr)}
		s.Must(leader.Connect(lab.PrivateKey(), db.Addr).Call(wire.MethodAnnounce, sim.JSON(announcement)))
		delete(want, "db")
		delete(want, "lab")
		s.Equal(inventory(s, voter), want)
		s.Equal(inventory(s, voter, "lab"), map[string]string(nil))

		// A new leader knows where the database was, too.
		leader.HandOver(voter)
		s.Soon(func() bool { return len(inventory(s, voter)) == 2 })
		s.Must(voter.Connect(lab.PrivateKey(), db.Addr).Call(wire.MethodAnnounce, sim.JSON(announcement)))
		s.Equal(inventory(s, voter), want)
	})
}

func TestFormerLeaderDoesNotListAnOldAddress(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		first := s.Founder()
		second, laptop := first.AddVoter(), first.AddLearner()
		first.HandOver(second)

		laptop.Stop()
		laptop.Addr = sim.Addr(100)
		s.Soon(laptop.Start().Follows(second), func() bool {
			return inventory(s, first)[laptop.Name] == laptop.Addr.String()
		})

		laptop.Stop()
		second.HandOver(first)
		s.Soon(func() bool { return inventory(s, first)[second.Name] != "" })
		s.Equal(inventory(s, first)[laptop.Name], laptop.Addr.String())
	})
}

func TestOfflineMachineStaysInTheInventory(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, laptop := s.Pair()
		laptop.Stop()
		laptop.Addr = sim.Addr(100)
		s.Soon(laptop.Start().Follows(voter))
		laptop.Stop()
		time.Sleep(time.Second)

		cutPower(s, voter)
		s.Equal(inventory(s, voter)[laptop.Name], laptop.Addr.String())
		voter.Restart()
		s.Equal(inventory(s, voter)[laptop.Name], laptop.Addr.String())

		// A backup has no addresses.
		s.Soon(voter.Leads)
		backup := voter.Backup()
		voter.Stop()
		spare := s.New()
		s.Must(spare.Restore(backup))
		s.Soon(spare.Start().Leads)
		s.Equal(inventory(s, spare)[laptop.Name], laptop.Name+".pace")
	})
}

// cutPower restarts a voter without what it saves when it stops.
func cutPower(s *sim.Sim, voter *sim.Machine) {
	image := voter.Disk()
	voter.Crash()
	s.Soon(voter.SetDisk(image).Start().Leads)
}

func TestMachineAloneBehindNATIsLeftOut(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		voter, kiosk := s.Pair()
		kiosk.Stop()
		from := sim.Addr(100)
		connect := func(local string) {
			client := voter.Connect(kiosk.PrivateKey(), from)
			hello := wire.Hello{
				ID: kiosk.ID(), FleetID: voter.FleetID(), Wire: []int{wire.ProtocolVersion},
				Endpoints: sim.Endpoints(kiosk.Addr), Local: local,
			}
			s.Must(client.Call(wire.MethodHello, sim.JSON(hello)))
			client.Close()
			s.Soon(sim.Not(voter.Sees(kiosk)))
		}
		wantListedAt := func(address string) {
			s.Helper()
			s.Equal(inventory(s, voter)[kiosk.Name], address)
			s.Equal(targets(s, voter)[kiosk.Name], address)
		}

		connect(from.String()) // Control: that is its second address, as in a VPN.
		wantListedAt(from.String())
		connect("")
		wantListedAt("")
		connect(kiosk.Addr.String())
		wantListedAt("")
		voter.Restart()
		wantListedAt("")
	})
}

// targets returns where Prometheus would scrape each machine, according to a voter.
func targets(s *sim.Sim, voter *sim.Machine) map[string]string {
	var out strings.Builder
	env := cli.Env{Host: sim.Workstation{}, Node: voter.API().AsAdmin, Stdout: &out, Stderr: io.Discard}
	s.Equal(cli.Run(s.Context(), env, []string{"machines", "--format=prometheus", "--state-dir=" + s.TempDir()}), 0)

	var groups []struct {
		Targets []string
		Labels  map[string]string
	}
	s.Must(json.Unmarshal([]byte(out.String()), &groups))
	addresses := map[string]string{}
	for _, group := range groups {
		addresses[group.Labels["instance"]] = strings.TrimSuffix(group.Targets[0], ":6690")
	}
	return addresses
}

func TestNoFailureAndNoClaimHidesAVoterFromPrometheus(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		a, b, c := s.ThreeVoters()
		lab := a.AddLearner(func(config *node.Config) { config.Settings.Advertise = b.Addr.String() })
		lab.Stop()
		want := map[string]string{a.Name: a.Addr.String(), b.Name: b.Addr.String(), c.Name: c.Addr.String()}

		container := a.Connect(lab.PrivateKey(), b.Addr)
		announcement := wire.Announce{Name: lab.Name, Format: a.Entry(lab).Format, Endpoints: sim.Endpoints(b.Addr)}
		s.Must(container.Call(wire.MethodAnnounce, sim.JSON(announcement)))
		s.Now(a.Sees(lab))
		s.Equal(targets(s, b), want)

		a.Crash()
		leader := s.Leader(b, c)
		s.Soon(func() bool { return leader.StatusOf(b).ConnectsFrom != "" })
		s.Equal(targets(s, b), want)
		c.Stop()
		s.Soon(sim.Not(b.Leads))
		s.Equal(targets(s, b), want)
	})
}
