package attacks

import (
	"encoding/json"
	"io"
	"strings"
	"testing"

	"pace-node/internal/cli"
	"pace-node/internal/host"
	"pace-node/internal/node"
	"pace-node/internal/wire"
	"pace-node/test/sim"
)

// workstation is a computer on which pace-node is not installed.
type workstation struct{ host.Host }

func (workstation) StateDir(bool) string                             { return "" }
func (workstation) Unprivileged() bool                               { return false }
func (workstation) Account() (uid, gid int, ok bool)                 { return 0, 0, false }
func (workstation) StoredSettings() (map[string]host.Setting, error) { return nil, nil }

// inventory returns where Ansible would connect for each name, according to a voter.
func inventory(s *sim.Sim, voter *sim.Machine, selector ...string) map[string]string {
	var out strings.Builder
	env := cli.Env{Host: workstation{}, Node: voter.API().AsAdmin, Stdout: &out, Stderr: io.Discard}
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
		s.Must(leader.Connect(lab.PrivateKey(), db.Addr).Call(wire.VerbAnnounce, sim.JSON(announcement)))
		delete(want, "db")
		delete(want, "lab")
		s.Equal(inventory(s, voter), want)
		s.Equal(inventory(s, voter, "lab"), map[string]string(nil))

		// A new leader has not heard from the database, and knows only the address that it claims.
		leader.HandOver(voter)
		s.Soon(func() bool { return len(inventory(s, voter)) == 2 })
		s.Must(voter.Connect(lab.PrivateKey(), db.Addr).Call(wire.VerbAnnounce, sim.JSON(announcement)))
		s.Equal(inventory(s, voter), want)
	})
}
