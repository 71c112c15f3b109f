//go:build e2e

package endurance

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

// fleet has three voters and two learners that never restart. In each round, one more machine joins and goes.
type fleet struct {
	t         *testing.T
	voters    []*lab.Node
	nodes     []*lab.Node // the voters and the two learners
	operator  *lab.Node   // takes the commands; it is not the first leader, so it forwards them
	guestHost *lab.Host
	key       bundletest.Key
	site      string // the folder to push
	traces    string // where scripts write a file for each machine

	rounds, renewals int
	countedEnds      map[string]time.Time
}

func newFleet(t *testing.T) *fleet {
	lan := lab.NewLAN(t)
	f := &fleet{t: t, guestHost: lan.Host(), key: bundletest.NewKey(t), site: t.TempDir(), traces: t.TempDir()}

	// Certificates last a minute, so the leader renews them all the time.
	ca := lab.TempDir(t)
	f.guestHost.Run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=authority", "-days", "730", "-out", ca+"/ca.pem", "-keyout", ca+"/ca-key.pem")
	f.guestHost.Run("install", lab.Source("docs/examples/nginx-tls/voter/helper"), ca)
	f.voters = lan.ThreeVoters("--provision-helper="+ca+"/helper "+ca+" 1m", "--provision-helper-timeout=1m")
	f.operator = f.voters[1]

	f.nodes = slices.Clone(f.voters)
	for _, name := range []string{"elm", "fir"} {
		f.nodes = append(f.nodes, lan.Host().Node(name).Join(f.leader()))
	}
	for _, n := range f.nodes {
		n.Run("trust", f.key.File+".pub")
	}

	for _, n := range f.nodes {
		f.operator.Retry("label", n.Name, "tls-name="+n.Name+".example.com", "--key="+f.key.File)
	}
	f.countedEnds = f.certificateEnds()
	return f
}

func (f *fleet) leader() *lab.Node {
	leader, _ := lab.Leader(f.voters...)
	return leader
}

// round lets a new machine join, pushes to all machines, runs a command on them, and lets the new machine go.
func (f *fleet) round() {
	f.rounds++
	guest := f.join()
	all := append([]*lab.Node{guest}, f.nodes...)

	pushed := fmt.Sprint("push-", f.rounds)
	lab.Script(f.t, f.site+"/apply", f.traceScript(pushed))
	lab.Script(f.t, f.site+"/check", "true")
	f.operator.Run("push", f.site, "--key="+f.key.File, "--soak=0")
	f.expectTraces(pushed, all)

	ran := fmt.Sprint("run-", f.rounds)
	f.operator.Run("run", "--all", "--key="+f.key.File, "--", "sh", "-c", f.traceScript(ran))
	f.expectTraces(ran, all)

	f.dismiss(guest)
}

// traceScript returns a command that prints something, and leaves proof that the step ran on its machine.
func (f *fleet) traceScript(step string) string {
	return fmt.Sprintf(`echo done | tee "%s/%s-$PACE_NAME"`, f.traces, step)
}

func (f *fleet) expectTraces(step string, nodes []*lab.Node) {
	for _, n := range nodes {
		if err := os.Remove(filepath.Join(f.traces, step+"-"+n.Name)); err != nil {
			f.t.Fatalf("%s succeeded, but did not run on %s: %v", step, n.Name, err)
		}
	}
}

// join adds a machine with a new name, key and address, because a node might keep something for each of those.
func (f *fleet) join() *lab.Node {
	f.guestHost.SetAddress(fmt.Sprintf("10.1.%d.%d/16", 1+f.rounds/250%250, 1+f.rounds%250))
	guest := f.guestHost.Node(fmt.Sprint("guest", f.rounds)).Start()
	guest.Run("trust", f.key.File+".pub")
	return guest.Join(f.leader())
}

// dismiss takes turns between the ways in which a machine goes.
func (f *fleet) dismiss(guest *lab.Node) {
	switch f.rounds % 3 {
	case 0:
		guest.Run("leave", "--yes")
		guest.Stop()
	case 1:
		f.operator.Run("remove", guest.Name, "--yes")
		guest.Stop()
	case 2:
		guest.Kill()
		f.operator.Run("remove", guest.Name, "--yes")
	}

	f.operator.AwaitFleet("forgets "+guest.Name, func(s lab.Fleet) bool { return len(s.Members) == len(f.nodes) })
	lab.Check(f.t, os.RemoveAll(guest.Dir))
}

// certificateEnds returns when the certificate on each machine's disk ends. It waits for a machine that has none.
func (f *fleet) certificateEnds() map[string]time.Time {
	ends := map[string]time.Time{}
	for _, n := range f.nodes {
		var block *pem.Block
		lab.Until(f.t, n.Name+" has a certificate", func() (bool, any) {
			text, err := os.ReadFile(n.Provisioned("ssl/certificate.pem"))
			block, _ = pem.Decode(text)
			return block != nil, err
		})

		certificate, err := x509.ParseCertificate(block.Bytes)
		lab.Check(f.t, err)
		ends[n.Name] = certificate.NotAfter
	}
	return ends
}

// awaitCertificatesAfter waits until each machine has a certificate that ends later than its old one.
func (f *fleet) awaitCertificatesAfter(old map[string]time.Time) {
	for _, n := range f.nodes {
		lab.Until(f.t, n.Name+" has a new certificate", func() (bool, any) {
			end := f.certificateEnds()[n.Name]
			return end.After(old[n.Name]), end
		})
	}
}

// countRenewals counts the machines whose certificate is newer than at the last count.
func (f *fleet) countRenewals() {
	for name, end := range f.certificateEnds() {
		if end.After(f.countedEnds[name]) {
			f.renewals++
		}
		f.countedEnds[name] = end
	}
}
