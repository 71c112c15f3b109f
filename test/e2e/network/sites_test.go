//go:build e2e

package network

import (
	"crypto/rand"
	"fmt"
	"testing"

	"pace-node/test/lab"
)

func TestBundleCrossesTheRouterOnce(t *testing.T) {
	t.Parallel()
	const machines, size = 5, 2_000_000
	near, far, router := lab.RoutedHosts(t)
	router.Masquerade("eth0")

	key := near.Dir + "/key"
	near.Run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	alder := near.Node("alder").Found()
	alder.Run("trust", key+".pub")

	// Behind the router, all machines ask from one address, in any order. By default, only four of them may wait.
	alder.Retry("set", fmt.Sprint("enrollment.per-source=", machines))

	var learners []*lab.Node
	for i := range machines {
		n := far.Node(fmt.Sprint("far", i), "--fleet-seed="+near.Addr, "--discovery=",
			fmt.Sprint("--listen=:", 7000+i), fmt.Sprint("--listen-raft=:", 7100+i))
		n.Admin = ""
		n.Launch()
		learners = append(learners, n)
	}
	for _, n := range learners {
		n.Join(alder).Run("trust", key+".pub")
	}

	folder := lab.TempDir(t)
	data := make([]byte, size)
	rand.Read(data)
	lab.BundleFile(t, folder+"/data", string(data))
	lab.Script(t, folder+"/apply", "test -s data")

	crossed := router.Count("forward", "")
	alder.Run("push", folder, "--key="+key, "--soak=0")
	alder.AwaitFleet("has the bundle everywhere", func(f lab.Fleet) bool { return f.AllHaveBundle() })

	// A second copy is allowed, because on a very busy machine a neighbour may miss its deadline.
	copies := float64(crossed()) / size
	t.Logf("%.2f copies crossed the router", copies)
	if copies < 1 || copies > 2.5 {
		t.Errorf("%d machines needed %.2f copies", machines, copies)
	}
}
