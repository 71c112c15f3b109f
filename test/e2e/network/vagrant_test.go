//go:build e2e

package network

import (
	"fmt"
	"regexp"
	"testing"

	"pace-node/test/lab"
)

// vagrantHost adds a host as Vagrant makes it. The first card has the default route and the same address on every
// host, and reaches no other host. The second card is on the private network.
func vagrantHost(t *testing.T, private *lab.LAN, number int) *lab.Host {
	host := lab.NewHost(t)
	lab.NewLAN(t).Connect(host, "eth0", "10.0.2.15/24")
	host.IP("route add default via 10.0.2.2")
	host.Addr = fmt.Sprint("192.168.56.", number)
	private.Connect(host, "eth1", host.Addr+"/24")
	return host
}

func TestVagrant(t *testing.T) {
	t.Parallel()
	private := lab.NewLAN(t)
	alder := vagrantHost(t, private, 10).Node("alder").Found()
	birch := vagrantHost(t, private, 11).Node("birch")
	cedar := vagrantHost(t, private, 12).Node("cedar", "--discovery=", "--fleet-seed="+alder.Host.Addr)
	invite := regexp.MustCompile(`pace1-\S+`).FindString(alder.Run("invite"))
	dogwood := vagrantHost(t, private, 13).Node("dogwood", "--discovery=", "--join="+invite)

	birch.Start().Asks(alder)
	cedar.Start().Asks(alder)
	dogwood.Start().Follows(alder)
	alder.Promote(birch.Join(alder), cedar.Join(alder))

	alder.Kill()
	leader, _ := lab.Leader(birch, cedar)
	nodes := []*lab.Node{alder.Start(), birch, cedar, dogwood}
	leader.Commit(nodes...)

	folder := lab.TempDir(t)
	key := lab.TempDir(t) + "/key"
	alder.Host.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	lab.Script(t, folder+"/apply", "true")
	for _, n := range nodes {
		n.Run("trust", key+".pub")
	}
	leader.Run("push", folder, "--key="+key, "--soak=0")
	leader.AwaitFleet("has the bundle everywhere", func(f lab.Fleet) bool { return f.AllHaveBundle() })
}
