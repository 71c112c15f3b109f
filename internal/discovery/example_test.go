package discovery_test

import (
	"crypto/rand"
	"fmt"
	"net/netip"
	"time"

	"pace-node/internal/discovery"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

// alder hears birch's beacon, and believes it only after birch has proved its key.
func Example() {
	now := time.Unix(1_800_000_000, 0)
	start := func(name string, addr netip.AddrPort, key identity.PrivateKey) *discovery.Exchange {
		cfg := discovery.Config{
			Key:        key,
			Entropy:    func(b []byte) { rand.Read(b) },
			Roster:     func(string, identity.PublicKey) discovery.RosterVerdict { return discovery.RosterUnknown },
			OwnAddress: func(a netip.Addr) bool { return a == addr.Addr() },
		}
		return discovery.New(cfg, now, wire.Summary{
			FleetID: "fleet-of-" + name, State: wire.StateSolitary, Node: name, Total: 1, OwnEndpoint: addr.String(),
		})
	}
	alderAddr, birchAddr := netip.MustParseAddrPort("192.0.2.1:6674"), netip.MustParseAddrPort("192.0.2.2:6674")
	alder := start("alder", alderAddr, identity.NewPrivateKey([32]byte{1}))
	birch := start("birch", birchAddr, identity.NewPrivateKey([32]byte{2}))

	// Anybody can forge a beacon, so alder answers with a challenge.
	now = now.Add(time.Second)
	beacon := birch.Tick(now).Beacon
	challenge := alder.Handle(now, discovery.SocketListener, birchAddr, alderAddr.Addr(), beacon).Send[0]
	fmt.Println("after the beacon, alder knows", alder.Foreign(now))

	// birch signs the challenge together with its summary.
	proof := birch.Handle(now, discovery.SocketAnswering, alderAddr, birchAddr.Addr(), challenge.Bytes).Send[0]
	alder.Handle(now, discovery.SocketAnswering, birchAddr, alderAddr.Addr(), proof.Bytes)
	fmt.Println("after the proof, alder knows", alder.Foreign(now))

	// Output:
	// after the beacon, alder knows []
	// after the proof, alder knows [fleet-of-birch]
}
