//go:build e2e

package fleet

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"

	"pace-node/test/lab"
)

func TestExampleHelperIssuesCertificates(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	host := lan.Host()
	ca, caKey := host.Dir+"/ca.pem", host.Dir+"/ca-key.pem"
	host.Run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=authority", "-days", "730", "-out", ca, "-keyout", caKey)
	helper := lab.Built("tools/helper-go") + " -ca " + ca + " -ca-key " + caKey
	alder := host.Node("alder", "--provision-helper="+helper).Found()
	birch := lan.Host().Node("birch").Join(alder)
	alder.AwaitFleet("provisions birch", func(f lab.Fleet) bool {
		return f.Member("birch").Provisioning == "provisioned"
	})

	certificate, key := birch.Provisioned("ssl/certificate.pem"), birch.Provisioned("ssl/private.pem")
	_, err := tls.LoadX509KeyPair(certificate, key)
	lab.Check(t, err)
	host.Run("openssl", "verify", "-CAfile", ca, "-verify_hostname", birch.Status().ID, certificate)
	lab.Contains(t, host.Run("stat", "--format=%a", key), "600")
	if strings.Contains(alder.Log()+birch.Log(), "PRIVATE KEY") {
		t.Error("a log contains a private key")
	}
}

func TestNextLeaderFinishesAnInterruptedApply(t *testing.T) {
	t.Parallel()
	signals := map[string]func(*lab.Node){"SIGKILL": (*lab.Node).Kill, "SIGTERM": (*lab.Node).Terminate}
	for name, interrupt := range signals {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lan, dir := lab.NewLAN(t), lab.TempDir(t)
			lab.WriteFile(t, dir+"/greeting", "old")
			helper := lab.Script(t, dir+"/helper", "cd "+dir+`
if grep -q dogwood; then
	while [ -e hold ]; do touch waiting; sleep 0.1; done
fi
printf '{"configuration":{"greeting":"%s"}}' "$(cat greeting)"`)
			voters := lan.ThreeVoters("--provision-helper="+helper, "--provision-helper-timeout=1m")
			learner := lan.Host().Node("dogwood").Join(voters[0])
			learner.AwaitGreeting("old")

			lab.WriteFile(t, dir+"/hold", "")
			lab.WriteFile(t, dir+"/greeting", "new")
			voters[0].Retry("apply", "dogwood", "--no-wait")
			lab.Until(t, "the helper runs", func() (bool, any) {
				_, err := os.Stat(dir + "/waiting")
				return err == nil, err
			})

			leader, others := lab.Leader(voters...)
			interrupt(leader)
			lab.Check(t, os.Remove(dir+"/hold"))
			leader.Wait()
			learner.AwaitGreeting("new")
			others[0].Commit(leader.Start(), learner)
		})
	}
}
