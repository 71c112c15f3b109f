//go:build linux && packages

// Package remote does what docs/fleet/networks.md describes: it manages Debian machines in other people's networks.
// Discovery is off, and the operator works on a workstation, over ssh.
//
//	the internet   host1  the voter, also known as fleet.example.net
//	               host2  the workstation, which also runs the office's proxy
//	shop           host3  behind NAT; pinned to the fleet
//	clinic         host4  behind NAT; may connect only to port 443
//	office         host5  behind NAT; may connect only to the proxy, and has no DNS
package remote

import (
	"testing"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// TestRemote boots the hosts once. Each step must work after any of the steps before it, and also without them.
// To run one step, use: -run TestRemote/NAME
func TestRemote(t *testing.T) {
	w := newWorld(t)
	w.foundFleet()
	w.joinLearners()

	w.step("reach", w.reachAllSites)
	w.step("proxy", w.changeProxyPassword)
	w.step("ssh", w.logInThroughVoter)
	w.step("large", w.pushLargeFile)
	w.step("recover", w.recoverOnLearner) // This must be the last, because the first voter stays off.
}
