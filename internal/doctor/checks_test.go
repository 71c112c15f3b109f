package doctor

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"pace-node/internal/wire"
)

// failures lists the checks that did not pass.
func failures(all []Finding) string {
	var out []string
	for _, f := range all {
		if f.Verdict != OK {
			out = append(out, f.Check+" "+f.Verdict.String())
		}
	}
	return strings.Join(out, ", ")
}

func TestExamine(t *testing.T) {
	raise := func(f *Facts, id, severity string) { f.Node.Conditions = []Condition{{ID: id, Severity: severity}} }
	for i, c := range []struct {
		want   string
		change func(*Facts)
	}{
		{"", func(*Facts) {}},
		{"node problem", func(f *Facts) { f.Node = nil }},
		{"node unknown", func(f *Facts) { f.Node, f.Silent.Forbidden = nil, true }},
		{"state-directory problem", func(f *Facts) { f.State.Refused = "wrong owner" }},
		{"disk problem", func(f *Facts) { f.State.Low = true; raise(f, "state-dir-nearly-full", "warning") }},
		{"ports problem", func(f *Facts) { f.Ports = []Port{{Taken: true}} }},
		{"interfaces warning", func(f *Facts) { f.Interfaces[0].Virtual = true }},
		{"", func(f *Facts) { f.Interfaces[0].Virtual, f.Node.Mode = true, "learner" }},
		{"", func(f *Facts) { f.Interfaces[0].Used, f.Node.Mode = false, "learner" }},
		{"discovery problem", func(f *Facts) { f.Node.Unproven = []netip.Addr{netip.MustParseAddr("10.2.0.1")} }},
		{"discovery notice", func(f *Facts) { raise(f, "nobody-heard", "notice") }},
		{"firewall warning, discovery notice", func(f *Facts) {
			f.Firewall.Kind = "ufw"
			raise(f, "nobody-heard", "notice")
		}},
		{"", func(f *Facts) { f.Firewall = Firewall{Kind: "ufw", Admits: true} }},
		{"firewall unknown", func(f *Facts) { f.Firewall.Hidden = true }},
		{"clock problem", func(f *Facts) { f.Now = time.Unix(0, 0) }},
		{"clock warning", func(f *Facts) { f.Node.Sessions = []Session{{ClockAhead: -time.Hour}} }},
		{"", func(f *Facts) { f.Node.Sessions = []Session{{ClockAhead: time.Hour}, {}, {}} }},
		{"seeds notice", func(f *Facts) { f.SRVErr = "timeout" }},
		{"nat notice", func(f *Facts) { f.Node.Sessions = []Session{{Seen: "192.0.2.1"}} }},
		{"", func(f *Facts) { f.Node.Sessions, f.Node.Advertised = []Session{{Seen: "192.0.2.1"}}, "192.0.2.1:1" }},
		{"voters problem", func(f *Facts) { f.Node.VotersHeard, f.Node.VotersTotal = 1, 2 }},
		{"fleet notice", func(f *Facts) { f.Node.Approver = "alder" }},
		{"fleet problem", func(f *Facts) { f.Node.Approver = "alder"; raise(f, "join-failing", "warning") }},
		{"fleet warning", func(f *Facts) { raise(f, "of-a-later-version", "warning") }},
	} {
		f := Facts{
			Now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC), State: State{Size: 1 << 30},
			Node:       &Node{Mode: "solitary", Discovery: true, Advertised: "10.1.0.2:6674"},
			Interfaces: []Interface{{Name: "eth0", Addr: netip.MustParsePrefix("10.1.0.2/16"), Used: true}},
		}
		c.change(&f)
		if got := failures(Examine(&f)); got != c.want {
			t.Errorf("case %d: %q, want %q", i, got, c.want)
		}
	}
}

func TestExamineRemote(t *testing.T) {
	for want, change := range map[string]func(*Remote){
		"":                  func(*Remote) {},
		"name problem":      func(r *Remote) { *r = Remote{NameErr: "no such host"} },
		"tcp problem":       func(r *Remote) { *r = Remote{ConnectErr: "refused"} },
		"identity problem":  func(r *Remote) { *r = Remote{TLSErr: "not TLS"} },
		"version problem":   func(r *Remote) { r.Wire = nil },
		"clock warning":     func(r *Remote) { r.ClockAhead = time.Hour },
		"udp notice":        func(r *Remote) { r.UDP = false },
		"consensus warning": func(r *Remote) { r.RaftErr = "refused" },
		"fleet warning":     func(r *Remote) { r.Leader = "" },
		"fleet notice":      func(r *Remote) { r.OwnCluster = "other" },
	} {
		r := Remote{Leader: "a", Wire: []int{wire.ProtocolVersion}, Raft: "birch:6680", UDP: true}
		change(&r)
		if got := failures(ExamineRemote(&r)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
