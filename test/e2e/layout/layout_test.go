//go:build e2e

// Package layout checks the web page in Chromium with an invented fleet, which can be put into any state.
package layout

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"pace-node/internal/planner"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

const (
	pageAddress = "http://127.0.0.1:6690/"
	compareKeys = `#attention [href^="#/approve="]`
)

func TestPageNamesEveryMachineThatNeedsAttention(t *testing.T) {
	t.Parallel()
	f, host := newExampleFleet(), lab.NewHost(t)
	f.finish()
	host.Serve("127.0.0.1:6690", f.page())
	b := browser.New(t, host)
	b.Open(pageAddress)
	b.Shows("#done")

	machine := &f.fleet.Members[0]
	for state := range planner.State(len(planner.StateNames)) {
		if !state.NeedsAttention() {
			continue
		}
		cause := fmt.Sprintf("Cause %d", state)
		f.change(func() {
			machine.Configuration = state
			machine.ConfigurationError = cause
		})
		b.Shows("#attention", machine.Name, cause)
		b.Counts("#done", 0)
	}
}

func TestPageShowsTheCertificateThatExpiresFirst(t *testing.T) {
	t.Parallel()
	f, host := newExampleFleet(), lab.NewHost(t)
	machine := &f.queue.Entries[10]
	machine.CertificateExpires = time.Date(2001, time.June, 15, 12, 0, 0, 0, time.UTC).Unix()
	host.Serve("127.0.0.1:6690", f.page())

	b := browser.New(t, host)
	b.Open(pageAddress)
	b.Shows("#queue [data-state=provisioned]", machine.Name)
	b.Shows("#queue .bad", "2001")
}

func TestPageTellsTheFutureFromNow(t *testing.T) {
	t.Parallel()
	f, host := newExampleFleet(), lab.NewHost(t)
	pushes := f.fleet.Rollout.History
	pushes[0].At = minutesAgo(-(3*24 + 1) * 60)
	pushes[1].At = time.Now().Unix() + 30 // Clocks may differ by that much, although none is wrong.
	host.Serve("127.0.0.1:6690", f.page())

	b := browser.New(t, host)
	b.Open(pageAddress)
	b.Shows("#history li:nth-child(1) time", "3 days", "future")
	b.Shows("#history li:nth-child(2) time", "now")
	b.Fits("a date in the future")
}

func TestPageNamesTheGroupThatAChangeWaitsFor(t *testing.T) {
	t.Parallel()
	f, host := newExampleFleet(), lab.NewHost(t)
	stage := &planner.Stage{
		Number: 1, Count: 2, Machines: "env=staging", Next: "all others", WaitsFor: "build-3",
		Group: "debian/amd64 env=staging role=db", Skip: "pacectl rollout resume 42 --skip=env=staging",
	}
	f.fleet.Rollout.Changes[0].Stage = stage
	host.Serve("127.0.0.1:6690", f.page())

	b := browser.New(t, host)
	b.Open(pageAddress)
	b.Shows("#changes", stage.Group, stage.Skip, stage.WaitsFor+" is down")
	b.Fits("a change that waits for a stage")
}

func TestPageActsOnlyWhenThePersonDoes(t *testing.T) {
	t.Parallel()
	f, host := newExampleFleet(), lab.NewHost(t)
	p := f.page()
	var tokens atomic.Int32
	approval, finishApproval := context.WithCancel(t.Context())
	server := host.Serve("127.0.0.1:6690", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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
	b := browser.New(t, host)
	b.Open(pageAddress + "#token=" + ticket)

	// A slow approval does not replace the dialog that was opened meanwhile.
	b.Activate(compareKeys)
	b.Activate("[name=approve]")
	b.Press(kb.Escape)
	b.Click(`#attention [href^="#/machine="]`)
	b.Shows("#panel pre")
	finishApproval()
	b.Counts("[data-busy=true]", 0)
	f.change(func() { f.machine("build-3").Version = "9.9.9" })
	b.Shows("#panel", "9.9.9")
	if got := tokens.Load(); got > 10 {
		t.Errorf("%d requests had a token, want sign-in, approval, and twice the four of the panel", got)
	}

	b.Expects("ERR_")
	server.Close()
	b.Shows("#lost")
	if browser.Eval[int](b, "sessionStorage.length") != 0 {
		t.Error("the page keeps its session after losing the connection")
	}
}
