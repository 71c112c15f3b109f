//go:build linux && packages && nightly

// Package certificates runs docs/examples/nginx-tls on Debian machines, until their first certificates have expired.
package certificates

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/test/packages/kit"
)

func TestMain(m *testing.M) { kit.Main(m) }

// lifetime leaves over a minute for each renewal.
const lifetime = 4 * time.Minute

func TestClientVerifiesEveryRequestAcrossExpiryAndAnElection(t *testing.T) {
	hosts := kit.BootFleet(t, kit.New, 3, 2)
	voters, servers := hosts[:3], hosts[3:]
	operator := voters[0]

	operator.Copy(kit.Root+"docs/examples/nginx-tls", "/root/tls")
	operator.Run("/root/tls/make-ca example.com", "cp /root/tls/server/trusted.pem /root/tls/site/")
	for _, voter := range voters {
		voter.Copy(operator.Path("/root/tls/voter"), "/root/voter")
		voter.Run(fmt.Sprintf("/root/voter/install %.0fm", lifetime.Minutes()))
		operator.Until(kit.KnowsLeader)
	}

	// Clients check the dates, the name and the CA. --fail also notices another server than ours.
	var requests []string
	for _, server := range servers {
		server.Run("systemctl start nginx")
		name := fmt.Sprintf("web%d.example.com", server.Number)
		operator.Until("pacectl label " + server.Node().ID + " role=web tls-name=" + name + " --key=/root/ops --yes")
		requests = append(requests, fmt.Sprintf(
			"curl -sS --fail --cacert /etc/pace-ca/ca.pem --connect-to ::10.79.0.%d: https://%s", server.Number, name))
	}
	allExpired := time.Now().Add(lifetime + 5*time.Second)
	operator.Run("pacectl push /root/tls/site --key=/root/ops --soak=0")

	// The next leader must find the dates in the fleet's state.
	leader, client := findLeader(t, voters)
	leader.CutPower()

	count := 0
	for ; time.Now().Before(allExpired); count++ {
		client.Run(requests...).Contains("Hello from")
		time.Sleep(200 * time.Millisecond)
	}
	t.Logf("each server has answered %d requests", count)

	leader.PowerOn()
	client.Until("pacectl status --check")
	client.Run("pacectl queue").Contains("renewal in")
}

// findLeader returns the voter that leads, and another one.
func findLeader(t *testing.T, voters []*kit.Host) (leader, other *kit.Host) {
	for i, voter := range voters {
		if strings.Contains(voter.Until("pacectl node --json").Output, `"leads":true`) {
			return voter, voters[(i+1)%len(voters)]
		}
	}
	t.Fatal("no voter leads")
	return nil, nil
}
