//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"pace-node/internal/api"
	"pace-node/internal/web"
	"pace-node/internal/wire"
)

// exampleFleet is a backend with 24 invented machines in the middle of a rollout.
type exampleFleet struct {
	api.Backend
	mu    sync.Mutex
	node  api.NodeStatus
	fleet api.ClusterStatus
	audit api.AuditList
}

const exampleError = "apply exited with status 1: No space left on /var (went back to 20261215-091044)"

func exampleID(name string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(name))) }
func minutesAgo(n int64) int64     { return time.Now().Unix() - 60*n }

func (f *exampleFleet) Status(_ context.Context, _ api.Peer, r wire.StatusRequest) (json.RawMessage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return json.Marshal(map[string]any{"node": f.node, "overview": f.fleet, "audit": f.audit}[r.What])
}

func (f *exampleFleet) Queue(context.Context, api.Peer, wire.QueueRequest) (json.RawMessage, error) {
	return json.Marshal(api.QueueShow{Output: "Installing nginx\nNo space left on /var\n"})
}

func (f *exampleFleet) change(edit func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit()
}

func (f *exampleFleet) page() *web.Page {
	return web.New(web.Config{
		Backend: f, Logger: slog.New(slog.DiscardHandler), Entropy: func(b []byte) { rand.Read(b) },
		Leader: func(context.Context, wire.Verb, []byte) ([]byte, error) { return nil, errors.ErrUnsupported },
	})
}

func newExampleFleet() *exampleFleet {
	f := &exampleFleet{}
	f.node = api.NodeStatus{Name: "core-1", Mode: "voter", Voters: 3, Conditions: []api.ConditionStatus{{
		ID: "state-dir-nearly-full", Severity: "warning",
		Detail: "The disk is nearly full: 48 MiB of 20480 MiB are free", Remedy: "df -h /var/lib/pace-node",
	}}}
	f.fleet.Leader = &api.Machine{ID: exampleID("core-1"), Name: "core-1"}
	f.fleet.Rollout = &api.Rollout{Bundle: "20261224-140205", Started: minutesAgo(14), Canary: "web-1"}
	for i, name := range strings.Fields(`build-1 build-2 build-3 build-4 core-1 core-2 core-3 db-1 db-2 db-3
		desk-1 desk-2 desk-3 desk-4 desk-5 desk-6 edge-1 edge-2 web-1 web-2 web-3 web-4 web-5 web-6`) {
		role, _, _ := strings.Cut(name, "-")
		m := api.MemberStatus{
			ID: exampleID(name), Key: newKey(byte(i)).Public().String(), Name: name, Role: "learner",
			Status: api.Online, Configuration: "up to date", Bundle: "20261215-091044", Version: "1.4.2",
			Platform: "linux/amd64", Endpoints: wire.Endpoints{FC: fmt.Sprintf("10.20.1.%d:6674", 31+i)},
			Labels: map[string]string{"role": role, "site": []string{"oslo", "oslo", "bergen"}[i%3]},
		}
		switch {
		case name == "build-3":
			m.Configuration, m.ConfigurationError = "failed", exampleError
		case name == "build-4", name == "desk-4":
			m.Configuration = "applying"
		case name == "db-2":
			m.Configuration, m.Status, m.HeardMS = "outdated", api.Offline, new((72 * time.Hour).Milliseconds())
		case role == "core":
			m.Configuration, m.Role = "outdated", "voter"
		case role == "db", role == "edge":
			m.Configuration = "outdated"
		}
		f.fleet.Members = append(f.fleet.Members, m)
	}
	for i, name := range []string{"desk-7", "edge-3"} {
		f.fleet.Waiting = append(f.fleet.Waiting, api.EnrollRow{
			ID: exampleID(name), Key: newKey(byte(99 + i)).Public().String(), Name: name,
			Platform: "darwin/arm64", Source: "10.20.4.17", AgeMS: int64(4+60*i) * 60_000,
		})
	}
	for i, name := range []string{"desk-6", "desk-5", "web-6", "web-5", "build-3"} {
		f.audit.Entries = append(f.audit.Entries,
			api.AuditEntry{At: minutesAgo(2000 << i), Did: "approve", Subject: exampleID(name)})
	}
	voter, failed := exampleID("core-3"), exampleID("build-3")
	f.audit.Entries = append(f.audit.Entries,
		api.AuditEntry{At: minutesAgo(1500), Did: "role", Subject: voter, What: voter + " learner → voter"},
		api.AuditEntry{At: minutesAgo(2), Did: "apply-failed", Subject: failed, What: failed + " " + exampleError},
		api.AuditEntry{At: minutesAgo(14), Did: "push", What: f.fleet.Rollout.Bundle})
	return f
}

// inspect checks a state at three widths, light and dark. To save time, axe sees all six only in `make screenshots`.
func (b *tab) inspect(state string, pictures bool) {
	b.t.Helper()
	for size, width := range map[string]int64{"desktop": desktop, "tablet": tablet, "phone": phone} {
		for _, scheme := range []string{"light", "dark"} {
			view := size + "-" + scheme
			name := strings.TrimSuffix(strings.TrimPrefix(state+"-"+view, "-"), "-light")
			b.look(width, scheme)
			b.fits(name)
			if view == "desktop-light" || view == "phone-dark" || os.Getenv("PACE_SCREENSHOTS") != "" {
				b.axe(name)
			}
			if pictures {
				b.screenshot(name)
			}
		}
	}
	b.look(desktop, "light")
}

func TestPageLooksRightEverywhere(t *testing.T) {
	t.Parallel()
	needChromium(t)
	f, host := newExampleFleet(), newLAN(t, 1).hosts[0]
	p := f.page()
	server := host.serve(t, "127.0.0.1:6690", p)
	ticket, _ := p.Ticket()
	b := host.browse(t)
	b.open(pageAddress + "#token=" + ticket)
	b.shows("[name=sign-out]")
	b.inspect("", true)

	b.click(compareKeys)
	b.shows("#approve")
	b.inspect("approve", true)
	// If the key changes during the comparison, the dialog closes.
	f.change(func() { f.fleet.Waiting[0].Key = newKey(200).Public().String() })
	b.counts("dialog", 0)

	b.click(`#attention [href^="#/machine="]`)
	b.shows("#panel pre")
	b.shows("#panel .activity .bad")
	b.inspect("machine", true)

	long := strings.Repeat("W", 63)
	f.change(func() {
		m := &f.fleet.Members[2]
		m.Name, m.Version, m.ConfigurationError = "\u202e"+long, long, long+long
		m.Labels[long], f.fleet.Waiting[0].Name = long, long
		f.node.Conditions[0].Remedy = "On a: reboot; b: uptime"
	})
	b.click("[name=remove]")
	b.shows("#confirm", "\ufffd"+long)
	b.waits("a command without the machine's name", "document.querySelector('#attention code').innerText === 'uptime'")
	b.inspect("long-names", false)
	b.press(kb.Escape)
	b.counts("dialog", 1)
	b.press(kb.Escape)
	b.counts("dialog", 0)

	f.change(func() {
		f.node.Conditions, f.fleet.Waiting, f.fleet.Members = nil, nil, newExampleFleet().fleet.Members
		for i := range f.fleet.Members {
			f.fleet.Members[i].Configuration, f.fleet.Members[i].Status = "up to date", api.Online
		}
	})
	b.shows("#done")
	b.click("[name=sign-out]")
	b.shows("#view-only")
	b.inspect("calm", true)

	b.expects("ERR_")
	server.Close()
	b.shows("#lost")
	b.inspect("lost", true)
}
