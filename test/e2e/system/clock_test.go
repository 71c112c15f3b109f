//go:build e2e

package system

import (
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
)

// jump is longer than any timeout in these tests.
const jump = 7 * time.Hour

// nodeWithClock prepares a node whose date is off by skew. See build-clock.sh.
func nodeWithClock(t *testing.T, lan *lab.LAN, name string, skew time.Duration, flags ...string) *lab.Node {
	n := lan.Host().Node(name, flags...)
	n.Binary, n.Env = lab.Built("pace-node-clock"), []string{"PACE_E2E_CLOCK=" + n.Host.Dir + "/clock"}
	setClock(t, n, skew)
	return n
}

// setClock returns once a running node has the new date. The node reads the file in the background.
func setClock(t *testing.T, n *lab.Node, skew time.Duration) {
	path := n.Host.Dir + "/clock"
	lab.Check(t, os.Rename(lab.WriteFile(t, path+".new", fmt.Sprint(int64(skew.Seconds()))), path))
	if !n.Running() {
		return
	}

	client := http.Client{Transport: &http.Transport{DialContext: n.Host.Dial, DisableKeepAlives: true}}
	client.Timeout = lab.Timeout
	lab.Until(t, n.Name+" has the new date", func() (bool, any) {
		response, err := client.Get("http://" + n.Admin + "/healthz")
		if err != nil {
			return false, err
		}
		response.Body.Close()

		date, _ := http.ParseTime(response.Header.Get("Date"))
		return (time.Until(date) - skew).Abs() < jump/2, date
	})
}

// backTo1970 returns the skew of a board without a clock chip.
func backTo1970() time.Duration { return time.Until(time.Unix(20, 0)) }

func TestClockJumpsDoNotDisturbTheFleet(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder, birch := nodeWithClock(t, lan, "alder", 0), nodeWithClock(t, lan, "birch", 0)
	lab.Voters(alder, birch)
	cedar := nodeWithClock(t, lan, "cedar", backTo1970()).Join(alder)
	cedar.Raises("clock-skewed")

	for _, n := range []*lab.Node{alder, birch, cedar} {
		for _, skew := range []time.Duration{jump, -jump, 0} {
			setClock(t, n, skew)
			alder.Commit(birch, cedar)
			if status, body := n.Host.Get("http://" + n.Admin + "/healthz"); status != http.StatusOK {
				t.Errorf("%s is unhealthy after a jump to %s: %s", n.Name, skew, body)
			}
			if s := n.Status(); s.Has("consensus-leader-silent") || s.Has("identity-cloned") {
				t.Errorf("%s raises %v after a jump to %s", n.Name, s.Conditions, skew)
			}
		}
	}
}

func TestFleetFoundedIn1970(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := nodeWithClock(t, lan, "alder", backTo1970(), `--provision-default={"configuration":{"greeting":"hi"}}`)
	alder.Start().Commit()
	lan.Host().Node("birch").Join(alder).AwaitGreeting("hi")

	// Auto-approve counts elapsed time. Setting the date neither ends nor extends it.
	alder.Run("--enroll-auto-approve=1h")
	setClock(t, alder, 0)
	lan.Host().Node("cedar").Start().AwaitGreeting("hi")
	alder.Run("--enroll-auto-approve=1s")
	setClock(t, alder, -jump)
	alder.Clears("enrollment-window-open")
}

func TestPushWorksAfterBothClocksWereAhead(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := nodeWithClock(t, lan, "alder", 0).Found()
	birch := nodeWithClock(t, lan, "birch", backTo1970()).Join(alder)
	key := bundletest.NewKey(t)
	alder.Run("trust", key.File+".pub")
	birch.Run("trust", key.File+".pub")
	site := t.TempDir()
	lab.Script(t, site+"/apply", "true")
	value := lab.WriteFile(t, t.TempDir()+"/value", "correct-horse")

	// This pacectl runs on the leader, so it shares the leader's clock.
	pacectl := lab.TempDir(t) + "/pacectl"
	lab.Check(t, os.Symlink(alder.Binary, pacectl))
	sign := func(arguments string) error {
		line := fmt.Sprintf("%s %s %s --state-dir=%s --key=%s", alder.Env[0], pacectl, arguments, alder.Dir, key.File)
		_, err := alder.Host.Output(lab.Command("sh", "-c", line))
		return err
	}
	push := "push --soak=0 " + site
	setSecret := func(name string) error { return sign("secret set --to=role=db " + name + " <" + value) }

	setClock(t, alder, jump)
	alder.Refuses("push", site, "--key="+key.File) // This one has the right time.
	lab.Check(t, sign(push))
	lab.Check(t, setSecret("early"))

	setClock(t, alder, 0)
	lab.Check(t, sign(push))
	lab.Check(t, setSecret("other"))
	lab.Contains(t, fmt.Sprint(setSecret("early")), "exit status 4")
	alder.Run("secret", "remove", "early", "--yes")
	lab.Contains(t, fmt.Sprint(setSecret("early")), "exit status 4")

	// A colleague who does not know the first key is refused by the machines. That must not lock out the first key.
	colleague := bundletest.NewKey(t)
	alder.Run("trust", colleague.File+".pub")
	birch.Run("trust", colleague.File+".pub")
	_, err := alder.Host.Output(lab.Command("env", "HOME="+t.TempDir(), pacectl, "push", site, "--soak=0",
		"--state-dir="+alder.Dir, "--key="+colleague.File))
	t.Logf("the colleague's push: %v", err)
	lab.Check(t, sign(push))
}

func TestOnlyTheLeadersClockDecidesARenewal(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	lan, dir := lab.NewLAN(t), lab.TempDir(t)
	helper := fmt.Sprintf("%s -ca %s/ca.pem -ca-key %[2]s/key.pem", lab.Built("tools/helper-go"), dir)
	alder := nodeWithClock(t, lan, "alder", 0, "--provision-helper="+helper)
	alder.Host.Run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
		"-subj", "/CN=authority", "-days", "730", "-out", dir+"/ca.pem", "-keyout", dir+"/key.pem")
	alder.Found()

	// The helper's certificates last a year. So birch's is not valid yet, and cedar's has expired, if you ask them.
	birch := nodeWithClock(t, lan, "birch", backTo1970()).Join(alder)
	cedar := nodeWithClock(t, lan, "cedar", 400*day).Join(alder)
	const provisioned = "pace_provision_provisioned_total"
	alder.AwaitMetric(provisioned, 3)
	issued := time.Now()
	certificateOf := func(n *lab.Node) string {
		text, _ := os.ReadFile(n.Provisioned("ssl/certificate.pem"))
		return string(text)
	}
	first := map[*lab.Node]string{birch: certificateOf(birch), cedar: certificateOf(cedar)}

	// A restart ends the minute in which the leader leaves a provisioned machine alone.
	restartOn := func(skew time.Duration) {
		alder.Stop()
		setClock(t, alder, skew)
		alder.Start().Commit(birch, cedar)
	}
	restartOn(170 * day)
	alder.AwaitMetric(`pace_provision_rpc_seconds_count{rpc="query"}`, 1)
	for n, certificate := range first {
		if certificateOf(n) != certificate {
			t.Errorf("%s was renewed before half of the year", n.Name)
		}
	}

	time.Sleep(time.Until(issued.Add(time.Second))) // A new certificate must end later, and dates have whole seconds.
	restartOn(250 * day)
	for n, certificate := range first {
		lab.Until(t, n.Name+" is renewed", func() (bool, any) { return certificateOf(n) != certificate, nil })
	}
}
