//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"pace-node/internal/api"
	"pace-node/internal/bundle/bundletest"
)

// pageAddress is the page of a node that was started with metered, seen from its own host.
const pageAddress = "http://127.0.0.1:6690/"

// dashboard returns a one-time link to the node's page.
func (n *node) dashboard() string {
	n.t.Helper()
	var link api.Dashboard
	out, err := n.pacectl("dashboard", "--json")
	if err != nil || json.Unmarshal([]byte(out), &link) != nil {
		n.t.Fatalf("pacectl dashboard: %v: %s", err, out)
	}
	return link.URL
}

const compareKeys = `#attention [href^="#/approve="]`

func rowOf(id string) string { return `tbody [href="#/machine=` + id + `"]` }

// approves compares the key of the only join request and approves it, using the keyboard.
func (b *tab) approves(n *node) {
	b.t.Helper()
	b.activate(compareKeys)
	b.shows("#approve .groups", n.key().Public().String())
	b.activate("[name=approve]")
	b.shows(rowOf(n.id()), n.name)
	b.counts("dialog", 0)
}

// serve runs an HTTP server in the host until the test ends.
func (h *host) serve(t *testing.T, address string, handler http.Handler) *http.Server {
	t.Helper()
	var listener net.Listener
	var err error
	if h.in(func() { listener, err = net.Listen("tcp4", address) }); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return server
}

func TestPageManagesMachinesByKeyboard(t *testing.T) {
	t.Parallel()
	needChromium(t)
	l := newLAN(t, 3)
	alder := l.hosts[0].start(t, "alder", metered)
	nextSecond(t)
	birch := l.hosts[1].start(t, "birch", metered)

	// Without the link, the page is read-only.
	b := l.hosts[0].browse(t)
	b.open(pageAddress)
	b.activate(compareKeys)
	b.shows("#approve", "birch")
	b.counts("[name=approve]", 0)
	b.press(kb.Escape)
	b.counts(compareKeys+":focus", 1)

	link := alder.dashboard()
	b.open(link)
	b.approves(birch)
	birch.inMode("learner", alder)
	birch.arrived(alder)
	if got := eval[string](b, "location.href + document.cookie"); got != pageAddress {
		t.Errorf("the address or a cookie keeps a secret: %s", got)
	}
	b.press("/" + kb.Backspace + "bir") // chromedp types the shortcut even though the page consumes it
	b.counts("tbody tr", 1)
	b.activate(rowOf(birch.id()))
	b.activate("[name=promote]")
	b.activate("[name=confirm]")
	birch.inMode("voter", alder)

	// A voter's page passes changes on to the leader.
	cedar := l.hosts[2].start(t, "cedar")
	voter := l.hosts[1].browse(t)
	voter.open(birch.dashboard())
	voter.approves(cedar)
	cedar.inMode("learner", alder)
	voter.activate(rowOf(cedar.id()))
	voter.activate("[name=remove]")
	voter.activate("[name=confirm]")
	voter.counts("tbody tr", 2)

	b.activate("[name=demote]")
	b.activate("[name=confirm]")
	birch.inMode("learner", alder)
	voter.shows("#view-only")

	// The page survives a restart. The session and the link do not.
	b.expects("ERR_")
	b.expects("503")
	b.expects("401")
	alder.stop()
	b.shows("#lost")
	alder.start()
	b.shows("#view-only")
	b.open(link)
	b.shows("#refused")
}

func TestPageActsOnlyWhenThePersonDoes(t *testing.T) {
	t.Parallel()
	needChromium(t)
	f, host := newExampleFleet(), newLAN(t, 1).hosts[0]
	p := f.page()
	var tokens atomic.Int32
	approval, finishApproval := context.WithCancel(t.Context())
	server := host.serve(t, "127.0.0.1:6690", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			tokens.Add(1)
		}
		if r.URL.Path == "/api/actions/approve" {
			<-approval.Done()
			fmt.Fprint(w, "{}")
			return
		}
		p.ServeHTTP(w, r)
	}))
	ticket, _ := p.Ticket()
	b := host.browse(t)
	b.open(pageAddress + "#token=" + ticket)

	// A slow approval does not replace the dialog that was opened meanwhile.
	b.activate(compareKeys)
	b.activate("[name=approve]")
	b.press(kb.Escape)
	b.click(`#attention [href^="#/machine="]`)
	b.shows("#panel pre")
	finishApproval()
	b.counts("[data-busy=true]", 0)
	f.change(func() { f.fleet.Members[2].Version = "9.9.9" })
	b.shows("#panel", "9.9.9")
	if got := tokens.Load(); got > 4 {
		t.Errorf("%d requests had a token, want only sign-in, approval, and the panel before and after it", got)
	}

	b.expects("ERR_")
	server.Close()
	b.shows("#lost")
	if eval[int](b, "sessionStorage.length") != 0 {
		t.Error("the page keeps its session after losing the connection")
	}
}

// Field case P40.
func TestPageShowsAFailureAndHostileText(t *testing.T) {
	t.Parallel()
	needChromium(t)
	const hostile = `'><img src=http://10.1.0.9/x onerror=alert(1)>`
	_, folder := helper(t, `case "$in" in *onerror*) exit 3;; esac
printf '{"configuration":{"a":"b"}}'`)
	program := filepath.Join(folder, "<img>") // The error names the helper.
	if err := os.Symlink("helper.sh", program); err != nil {
		t.Fatal(err)
	}
	l := newLAN(t, 2)
	alder := l.hosts[0].start(t, "alder", metered, "--provision-helper='"+program+"' "+folder)
	nextSecond(t)
	stranger := l.hosts[1].start(t, hostile, "--label=rack="+hostile)
	b := l.hosts[0].browse(t)
	b.open(alder.dashboard())
	b.approves(stranger)
	b.click(`#attention [href^="#/machine="]`)
	b.shows("#panel", "rack="+hostile)
	b.shows("#panel .problem", "<img>")
	b.shows("#panel .activity .bad")
	b.counts("img", 0)
	if got := b.reached(); !slices.Equal(got, []string{"127.0.0.1:6690"}) {
		t.Errorf("the page connected to %q", got)
	}
}

func TestPageFollowsARollout(t *testing.T) {
	t.Parallel()
	needChromium(t)
	l := newLAN(t, 2)
	alder := l.hosts[0].start(t, "alder", metered)
	nextSecond(t)
	birch := l.hosts[1].joined(t, alder, "birch")
	key, site, gates := bundletest.NewKey(t), t.TempDir(), t.TempDir()
	for _, n := range []*node{alder, birch} {
		if out, err := n.pacectl("trust", key.File+".pub"); err != nil {
			t.Fatal(out, err)
		}
	}
	script := "#!/bin/sh\ncd " + gates + `
[ -e fixed ] || { echo '<img> installing'; echo 'no package ngnix'; exit 100; }
while [ -e fixed ] && [ ! -e finish ]; do sleep 0.1; done`
	if err := writeProgram(filepath.Join(site, "apply"), []byte(script)); err != nil {
		t.Fatal(err)
	}
	b := l.hosts[0].browse(t)
	b.open(alder.dashboard())
	if out, _ := alder.pacectl("push", site, "--key="+key.File, "--canary=birch"); !strings.Contains(out, "ngnix") {
		t.Fatalf("the canary did not fail: %s", out)
	}
	b.shows("#attention", "birch", "ngnix")
	b.shows("#attention [name=resume]")
	b.waits("one item for the pause", "document.querySelector('#attention').innerText.match(/paused/g).length === 1")
	b.click("#rollout [name=failed]")
	b.counts("tbody tr", 1)
	b.activate(rowOf(birch.id()))
	b.shows("#panel pre", "<img> installing")
	b.fits("a paused rollout")
	b.axe("a paused rollout")
	b.press(kb.Escape)

	sh(t, "touch", filepath.Join(gates, "fixed"))
	b.activate("[name=resume]")
	b.shows("#rollout [name=applying]", "1")
	sh(t, "touch", filepath.Join(gates, "finish"))
	b.shows("#rollout [name='up to date']", "1")
	b.activate(rowOf(birch.id()))
	b.activate(".problem [name=reprovision]")
	b.shows("#rollout #done")
}

// Field case P42.
func TestPageRefusesOtherSitesAndMachines(t *testing.T) {
	t.Parallel()
	needChromium(t)
	l := newLAN(t, 2)
	alder := l.hosts[0].start(t, "alder", "--admin-listen=0.0.0.0:6690")
	wantRefused := func(reason string, least float64) {
		t.Helper()
		if got := alder.metrics().of(t, `pace_admin_requests_refused_total{reason="`+reason+`"}`); got < least {
			t.Errorf("%v requests were refused for their %s, want %v", got, reason, least)
		}
	}
	b := l.hosts[0].browse(t)
	b.names["evil.example"] = "127.0.0.1"
	b.expects("") // Chromium reports everything that it blocks.
	b.open(alder.dashboard())
	b.shows("[name=sign-out]")
	if _, err := try[string](b, "document.createElement('p').innerHTML = '<b>'"); err == nil {
		t.Error("the content policy allows markup from text")
	}
	// The other site fails even if it knows the session's token.
	requests := fmt.Sprintf(`Promise.allSettled([
		fetch('%[1]sapi/state'),
		fetch('%[1]sapi/actions/pause', {method: 'POST', body: '{}', headers: {Authorization: 'Bearer %[2]s'}}),
	]).then((all) => all.filter((r) => r.value?.ok).length)`, pageAddress, eval[string](b, "sessionStorage.token"))
	if got := eval[int](b, requests); got != 2 {
		t.Fatalf("control: %d of the page's own 2 requests succeeded", got)
	}
	l.hosts[0].serve(t, "127.0.0.1:8081", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<!doctype html><iframe src="`+pageAddress+`"></iframe>`)
	}))
	b.open("http://127.0.0.1:8081/")
	if got := eval[int](b, requests); got != 0 {
		t.Errorf("%d requests of another site succeeded", got)
	}
	wantRefused("origin", 2)
	until(t, "the browser refuses the frame", func() (bool, string) {
		all := strings.Join(b.complaints(), "\n")
		return strings.Contains(all, "frame-ancestors"), all
	})
	b.open("http://evil.example:6690/")
	wantRefused("host", 1)

	remote := &http.Client{Transport: &http.Transport{DialContext: l.hosts[1].dial, DisableKeepAlives: true}}
	for path, want := range map[string]int{"": 404, "api/state": 404, "metrics": 200, "healthz": 200, "readyz": 200} {
		answer, err := remote.Get(fmt.Sprintf("http://%s:6690/%s", l.hosts[0].addr, path))
		if err != nil || answer.StatusCode != want {
			t.Fatalf("/%s from another machine: %v, %v", path, answer, err)
		}
		answer.Body.Close()
	}
}
