package wire

import "testing"

func TestReachOf(t *testing.T) {
	for want, hosts := range map[Reach][]string{
		ReachOthers: {"10.1.0.2", "[fd00::1]", "office-a", "localhost.example", "web.localdomain", "3f2a9c1b7d4e"},
		ReachLoopback: {"127.0.0.1", "127.9.9.9", "[::1]", "[::ffff:127.0.0.1]", "LocalHost.", "x.localhost",
			"localhost.localdomain", "ip6-localhost"},
		ReachNobody: {"", "0.0.0.0", "[::]", "[::%eth0]", "127.1", "0", "0x7f000001", "0177.0.0.1", "2130706433",
			"224.0.0.1", "[ff02::1]", "255.255.255.255"},
	} {
		for _, host := range hosts {
			if got := ReachOf(host + ":6674"); got != want {
				t.Errorf("%q: got %d, want %d", host, got, want)
			}
		}
	}
}
