package limit

import (
	"net/netip"
	"testing"
)

func TestAddressesThatOneSenderCanChooseAreOneSource(t *testing.T) {
	groups := [][]string{
		{"127.0.0.1", "127.200.3.4", "::ffff:127.0.0.2", "::1"},
		{"fd00::1", "fd00::9:2%eth0"},
		{"fd00:0:0:1::1"},
		{"10.0.0.1", "::ffff:10.0.0.1"},
		{"10.0.0.2"},
	}

	groupOf := map[netip.Addr]int{}
	for i, addresses := range groups {
		for _, address := range addresses {
			groupOf[Source(netip.MustParseAddr(address))] = i
		}
	}
	if len(groupOf) != len(groups) {
		t.Errorf("got the sources %v, want one for each of %v", groupOf, groups)
	}
}
