//go:build e2e

// Package page uses the web page of real nodes in Chromium.
package page

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"pace-node/test/bundletest"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

const (
	pageAddress = "http://127.0.0.1:6690/"
	compareKeys = `#attention [href^="#/approve="]`
)

// dashboard returns a one-time link to the node's page.
func dashboard(t *testing.T, n *lab.Node) string {
	t.Helper()
	link, err := lab.Query[struct{ URL string }](n, "dashboard")
	lab.Check(t, err)
	return link.URL
}

func rowOf(id string) string { return `tbody [href="#/machine=` + id + `"]` }

// agrees waits until "pacectl status --check" gives a verdict, and the page's header has that verdict's colour.
func agrees(t *testing.T, b *browser.Tab, n *lab.Node, verdict string) {
	t.Helper()
	lab.Until(t, n.Name+" says "+verdict, func() (bool, any) {
		line, err := n.Try("status", "--check")
		return strings.Contains(fmt.Sprint(line, err), verdict), fmt.Sprint(line, err)
	})
	colour := map[string]string{"OK": "", "WARNING": "warn", "CRITICAL": "bad"}[verdict]
	b.Waits("the page to say "+verdict, "document.querySelector('h1 + p').className === '"+colour+"'")

	alarms := browser.Eval[int](b, "document.querySelectorAll('#attention svg:is(.bad, .warn, .join)').length")
	if (alarms == 0) != (verdict == "OK") {
		t.Errorf("the verdict is %s, but %d things need attention", verdict, alarms)
	}
}

// approves compares the key of the only join request and approves it, using the keyboard.
func approves(b *browser.Tab, n *lab.Node) {
	b.Activate(compareKeys)
	b.Shows("#approve .groups", n.Status().Key)
	b.Activate("[name=approve]")
	b.Shows(rowOf(n.Status().ID), n.Name)
	b.Counts("dialog", 0)
	b.Counts("[data-busy=true]", 0) // A periodic refresh can show the machine before the approval has returned.
}

func TestPageShowsAFailureAndHostileText(t *testing.T) {
	t.Parallel()
	const hostile = `'><img src=http://10.1.0.9/x onerror=alert(1)>`
	const hostileLabel = `rack='><img/src=http://10.1.0.9/x>` // With spaces, it would be several labels.
	// The error names the helper.
	program := lab.Script(t, t.TempDir()+"/<img>", `grep -q onerror && exit 3; echo '{"configuration":{"a":"b"}}'`)
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder", "--provision-helper='"+program+"'").Found()
	stranger := lan.Host().Node(hostile).Start()
	b := browser.New(t, alder.Host)
	b.Open(dashboard(t, alder))
	approves(b, stranger)
	alder.Retry("label", "learner", hostileLabel, "--no-wait")
	b.Click(`#attention [href^="#/machine="]`)
	b.Shows("#panel", hostileLabel)
	b.Shows("#panel .problem", "<img>")
	b.Shows("#panel .activity .bad")
	b.Shows("#queue", "<img>")
	b.Counts("img", 0)
	hosts := `[...new Set(performance.getEntriesByType('resource').map((r) => new URL(r.name).host))]`
	if got := browser.Eval[[]string](b, hosts); !slices.Equal(got, []string{"127.0.0.1:6690"}) {
		t.Errorf("the page connected to %q", got)
	}
}

func TestPageFollowsARollout(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch := lan.Host().Node("birch").Join(alder)
	key, site, gates := bundletest.NewKey(t), t.TempDir(), t.TempDir()
	for _, n := range []*lab.Node{alder, birch} {
		n.Run("trust", key.File+".pub")
	}
	script := "cd " + gates + `
[ -e fixed ] || { echo '<img> installing'; echo 'no package ngnix'; exit 100; }
while [ -e fixed ] && [ ! -e finish ]; do sleep 0.1; done`
	lab.Script(t, site+"/apply", script)
	lab.Script(t, site+"/facts", "echo 'model=<img src=x onerror=alert(1)>'")
	b := browser.New(t, alder.Host)
	b.Open(dashboard(t, alder))
	_, err := alder.Try("push", site, "--key="+key.File, "--canary=birch", "--soak=0")
	lab.Contains(t, fmt.Sprint(err), "ngnix")
	b.Shows("#attention", "birch", "status 100")
	b.Counts("#attention svg.bad", 1) // The stop and its cause are one problem.
	b.Shows("#changes", "#1", "stopped")
	b.Counts("#queue", 0)
	agrees(t, b, alder, "CRITICAL")
	b.Counts("#attention [name=resume]", 1)
	b.Click("#rollout [name=failed]")
	b.Counts("tbody tr", 1)
	b.Activate(rowOf(birch.Status().ID))
	b.Shows("#panel pre", "<img> installing")
	b.Fits("a stopped push")
	b.Axe("a stopped push")
	b.Press(kb.Escape)

	// During a pause, the button of the stopped push resumes only that push.
	alder.Host.Run("touch", filepath.Join(gates, "fixed"))
	b.Activate("[name=pause]")
	b.Counts("#attention [name=resume]", 2)
	b.Counts("[data-busy=true]", 0)
	b.Activate("#attention li:first-child [name=resume]")
	b.Counts("#attention [name=resume]", 1)
	b.Shows("#attention", "paused")
	b.Counts("#queue", 0) // This fleet has no helper.
	b.Counts("[data-busy=true]", 0)
	b.Activate("[name=resume]")
	b.Shows("#rollout [name=applying]", "1")
	alder.Host.Run("touch", filepath.Join(gates, "finish"))
	b.Shows("#rollout #done")
	b.Click("#machines .nothing button") // clears the filter
	b.Activate(rowOf(birch.Status().ID))
	b.Activate("#panel [name=reprovision]")
	b.Shows("#panel .activity", "asked to apply")
	b.Shows("#journal", "push #1", "status 100")
	b.Shows("#facts", "linux", "<img src=x")
	b.Counts("img", 0)

	// The page holds and releases a machine.
	b.Activate("[name=hold]")
	b.Click("[name=reason]")
	b.Press("debugging TLS" + kb.Enter)
	b.Shows("#held", "TLS")
	lab.Contains(t, alder.Run("machines", "held"), "debugging TLS")
	b.Activate("[name=release]")
	b.Counts("#held", 0)
	agrees(t, b, alder, "OK")

	// Anybody on the machine may read the history.
	alder.Run("push", site, "--key="+key.File, "--soak=0", "--only=birch", "--message=<img> tune nginx")
	anonymous := browser.New(t, alder.Host)
	anonymous.Open(pageAddress)
	anonymous.Counts("#history li", 2)
	anonymous.Shows("#history li", "#2", "<img> tune nginx", "ops", "for birch", "1 machine")
	anonymous.Fits("the history")
	anonymous.Axe("the history")
}

func TestPageRefusesOtherSitesAndMachines(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder")
	alder.Admin = "0.0.0.0:6690"
	alder.Start()
	alder.Admin = "127.0.0.1:6690"
	wantRefused := func(reason string, least float64) {
		t.Helper()
		if got := alder.Metric(`pace_admin_requests_refused_total{reason="` + reason + `"}`); got < least {
			t.Errorf("%v requests were refused for their %s, want %v", got, reason, least)
		}
	}
	b := browser.New(t, alder.Host)
	b.Expects("") // Chromium reports everything that it blocks.
	b.Open(dashboard(t, alder))
	b.Shows("[name=sign-out]")
	if _, err := browser.Try[string](b, "document.createElement('p').innerHTML = '<b>'"); err == nil {
		t.Error("the content policy allows markup from text")
	}
	// The other site fails even if it knows the session's token.
	token := browser.Eval[string](b, "sessionStorage.token")
	requests := fmt.Sprintf(`Promise.allSettled([
		fetch('%[1]sapi/state'),
		fetch('%[1]sapi/actions/pause', {method: 'POST', body: '{}', headers: {Authorization: 'Bearer %[2]s'}}),
	]).then((all) => all.filter((r) => r.value?.ok).length)`, pageAddress, token)
	if got := browser.Eval[int](b, requests); got != 2 {
		t.Fatalf("control: %d of the page's own 2 requests succeeded", got)
	}
	alder.Host.Serve("127.0.0.1:8081", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<!doctype html><iframe src="`+pageAddress+`"></iframe>`)
	}))
	b.Open("http://127.0.0.1:8081/")
	if got := browser.Eval[int](b, requests); got != 0 {
		t.Errorf("%d requests of another site succeeded", got)
	}
	wantRefused("origin", 2)
	lab.Until(t, "the browser refuses the frame", func() (bool, any) {
		all := strings.Join(b.Complaints(), "\n")
		return strings.Contains(all, "frame-ancestors"), all
	})
	b.Open("http://evil.example:6690/")
	wantRefused("host", 1)

	remote := lan.Host()
	for path, want := range map[string]int{"": 404, "api/state": 404, "metrics": 200, "healthz": 200, "readyz": 200} {
		if got, body := remote.Get("http://" + alder.Host.Addr + ":6690/" + path); got != want {
			t.Errorf("/%s from another machine: status %d, want %d: %s", path, got, want, body)
		}
	}
}
