//go:build linux && packages && nightly

package canary

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/test/packages/kit"
)

// The bad release passes its check, so only a client notices it. The executor runs as its own service here.
func TestRollbackDuringASoakEndsTheErrors(t *testing.T) {
	const (
		rollback   = "pacectl rollback --key=/root/ops --yes"
		lastAnswer = "tail -n 1 /root/answers | grep -x "
	)
	s := newSite(t, 1, 1)
	operator, canary := s.workstation, s.hosts[1]
	for _, h := range s.hosts {
		h.Run("mkdir /srv/shop", "systemd-run --quiet python3 -m http.server --directory /srv/shop 8000")
	}
	operator.Write("/root/site/pace.yaml", "soak: 3m")
	operator.WriteScript("check", "curl -fsS http://127.0.0.1:8000/")
	operator.WriteScript("apply", "touch /srv/shop/cart")
	operator.Run(kit.PushSite)

	request := fmt.Sprintf(`curl -s -o /dev/null -w '%%{http_code}\n' http://10.79.0.%d:8000/cart`, canary.Number)
	operator.Write("/root/client", "while sleep 0.2; do "+request+"; done >/root/answers")
	operator.Run("systemd-run --quiet sh /root/client")
	operator.Until(lastAnswer + "200")

	operator.WriteScript("apply", "touch /root/bad", "rm /srv/shop/cart")
	operator.Run("systemd-run --quiet pacectl push /root/site --key=/root/ops")
	s.await(canary, func(m api.MemberStatus) bool { return strings.Contains(m.Activity, "soaking") })
	operator.Until(lastAnswer + "404")

	began := time.Now()
	operator.Run("systemd-run --quiet " + rollback)
	operator.Until(lastAnswer + "200")
	t.Logf("the errors ended %.1f s after the rollback; the aim is 15 s", time.Since(began).Seconds())

	operator.AwaitMachines(2, "configuration", "up to date")
	operator.Run("pacectl log --json").Contains("apply-failed") // A soak that runs to its end succeeds.
	operator.Try(rollback).Exits(4)
	operator.Run("uniq /root/answers").Prints("200", "404", "200")
	s.wantUntouched("bad", operator)
}

// A bad release is on both servers, and a hasty fix hangs on the first.
func TestRollbackReachesTheSecondServerWhileAScriptHangs(t *testing.T) {
	s := newSite(t, 1, 2)
	operator, servers := s.workstation, s.hosts[1:]
	operator.Run("pacectl label learner role=app --key=/root/ops --yes")
	for _, release := range []string{"good", "bad"} {
		s.newBundle(release, "echo "+release+" >/root/release")
		operator.Run(kit.PushSite)
	}

	s.newBundle("hasty", "until test -e /root/go-on; do sleep 1; done")
	s.pushAndLeave("--canary=" + servers[0].Node().ID)
	servers[0].Until("test -e /root/hasty")

	operator.Run("systemd-run --quiet pacectl rollback 1 --key=/root/ops --yes")
	servers[1].Until("grep -x good /root/release")
	operator.Until("grep -x good /root/release")
	servers[0].Run("cat /root/release").Prints("bad")
	s.wantUntouched("hasty", operator, servers[1])

	servers[0].Run("touch /root/go-on")
	operator.AwaitMachines(3, "configuration", "up to date")
	servers[0].Run("cat /root/release").Prints("good")
}
