//go:build e2e

// Package network tests that machines find one another on the networks that people really have.
package network

import (
	"testing"

	"pace-node/test/lab"
)

// verifyEachOther waits until discovery has worked in both directions.
func verifyEachOther(a, b *lab.Node) {
	a.AwaitMetric("pace_discovery_proofs_verified_total", 1)
	b.AwaitMetric("pace_discovery_proofs_verified_total", 1)
}

func wantAdvertised(t *testing.T, n *lab.Node) {
	t.Helper()
	if got := n.Status().Endpoints.Advertised; got != n.Endpoint {
		t.Errorf("%s advertises %s, want %s", n.Name, got, n.Endpoint)
	}
}

func TestBeaconsGoToTheBroadcastAddress(t *testing.T) {
	t.Parallel()
	for broadcast, prefixes := range map[string][2]string{
		"10.6.31.255":  {"10.6.17.4/20", "10.6.30.9/20"},
		"10.7.255.255": {"10.7.1.255/16", "10.7.2.0/16"},
		"10.8.0.3":     {"10.8.0.1/30", "10.8.0.2/30"},
	} {
		t.Run(broadcast, func(t *testing.T) {
			t.Parallel()
			lan := lab.NewLAN(t)
			a, b := lan.Host(), lan.Host()
			a.SetAddress(prefixes[0])
			b.SetAddress(prefixes[1])
			a.IP("link add eth1 up type veth peer name eth2", "link set eth2 up",
				"addr add 10.9.0.0/31 dev eth1", "addr add 10.9.0.9/32 dev eth2")
			stray := a.Count("output", "udp dport 6681 ip daddr != "+broadcast)

			verifyEachOther(a.Node("alder").Start(), b.Node("birch").Start())
			if stray() != 0 {
				t.Error("beacons went to another address")
			}
		})
	}
}

func TestOnlyTheMainAddressIsUsed(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string][]string{
		"container bridge": {
			"link add docker0 up type bridge", "addr add 172.17.0.1/16 brd + dev docker0",
			"link add veth0 up master docker0 type veth peer name veth1", "link set veth1 up",
		},
		"VPN with the default route": {
			"tuntap add dev tun0 mode tun", "addr add 10.8.0.2 peer 10.8.0.1 dev tun0",
			"link set tun0 up", "route replace default via 10.8.0.1 dev tun0",
		},
		"second address as the source": {
			"addr add 10.1.0.77/16 brd + dev eth0", "route replace 10.1.0.0/16 dev eth0 src 10.1.0.77",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lan := lab.NewLAN(t)
			host := lan.Host()
			host.IP(commands...)
			stray := host.Count("output", "udp dport 6681 oifname != eth0")

			alder := host.Node("alder").Found()
			verifyEachOther(alder, lan.Host().Node("birch").Join(alder))
			wantAdvertised(t, alder)
			if stray() != 0 {
				t.Error("beacons left through another interface")
			}
		})
	}
}

func TestLeaderOnTwoSegments(t *testing.T) {
	t.Parallel()
	first, second := lab.NewLAN(t), lab.NewLAN(t)
	both, far := first.Host(), second.Host()
	far.SetAddress("10.2.0.3/16")
	second.Connect(both, "eth1", "10.2.0.2/16")
	alder := both.Node("alder").Found()
	birch, cedar := first.Host().Node("birch").Join(alder), far.Node("cedar").Join(alder)

	// cedar cannot reach the advertised address, so it must use the other one again.
	cedar.Stop()
	alder.Commit(birch, cedar.Start())
}

func TestTwoNodesShareTheDiscoveryPort(t *testing.T) {
	t.Parallel()
	host := lab.NewLAN(t).Host()
	alder := host.Node("alder").Found()
	birch := host.Node("birch", "--listen=:7674", "--listen-raft=:7680")
	birch.Admin = "127.0.0.1:7690"
	verifyEachOther(alder, birch.Join(alder))
}

func TestInterfaceIsReplaced(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	alder.Host.IP("link del eth0")
	alder.Raises("discovery-no-interface")

	lan.Connect(alder.Host, "eth0", "10.1.0.99/16")
	alder.Clears("discovery-no-interface")
	lan.Host().Node("birch").Join(alder)
}

func TestIPv6Disabled(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	a, b := lan.Host(), lan.Host()
	for _, host := range []*lab.Host{a, b} {
		host.Run("sysctl", "-w", "net.ipv6.conf.all.disable_ipv6=1")
	}
	b.Node("birch").Join(a.Node("alder").Found())
}

func TestEveryBlockedInterfaceIsNamed(t *testing.T) {
	t.Parallel()
	host := lab.NewLAN(t).Host()
	lab.NewLAN(t).Connect(host, "eth1", "10.2.0.2/16")
	host.Run("nft", "add table ip block; add chain ip block out { type filter hook output priority 0; }; "+
		"add rule ip block out udp dport 6681 drop")

	alder := host.Node("alder").Start()
	alder.Raises("beacons-failing")
	lab.Contains(t, alder.Run("status"), "on eth0", "on eth1")
}
