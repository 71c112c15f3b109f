package windows

import (
	"slices"
	"strings"
	"testing"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
)

// A policy may reject any one change. The port must stay open, and the next run must repair or remove all rules.
func TestFirewallSurvivesAnyFailure(t *testing.T) {
	rulesFor := func(allow ...string) []string {
		return firewallRules(host.Registration{Name: "PaceNode", Allow: allow, Surfaces: []config.Surface{
			{Name: "node", Proto: "tcp", Port: 6674, Scope: config.ScopeNetwork},
			{Name: "admin", Proto: "tcp", Port: 6690, Scope: config.ScopeLoopback},
		}}, new(host.Report))
	}
	narrow := rulesFor("10.0.0.0/8")
	for failAt := range 6 {
		for _, final := range [][]string{narrow, nil} {
			var rules []string
			countdown := 0
			netsh := firewall(func(action, name string, args ...string) bool {
				named := func(rule string) bool { return strings.HasPrefix(rule, name+"|") }
				exists := slices.ContainsFunc(rules, named)
				if action == "show" {
					return exists
				}
				if countdown--; countdown == 0 {
					return false
				}
				if action == "add" {
					rules = append(rules, name+"|"+strings.Join(args, "|"))
					return true
				}
				rules = slices.DeleteFunc(rules, named)
				return exists
			})
			var o host.Report
			recorded := netsh.update(netsh.update(nil, rulesFor(), &o), rulesFor(), &o)
			if len(rules) != 1 || len(o.Changes) != 1 {
				t.Fatalf("want one rule, added once: %q, %+v", rules, o)
			}
			countdown = failAt
			recorded = netsh.update(recorded, narrow, &o)
			if len(rules) == 0 || slices.Equal(rules, narrow) != (o.Notes == nil) {
				t.Errorf("failure %d: %q, %+v", failAt, rules, o)
			}
			countdown = 0
			if netsh.update(recorded, final, &o); !slices.Equal(rules, final) {
				t.Errorf("after failure %d: %q, want %q", failAt, rules, final)
			}
		}
	}
}

func TestRefusedNetworksFailTheInstallUnlessTheFirewallIsOff(t *testing.T) {
	var (
		working  firewall = func(string, string, ...string) bool { return true }
		refusing firewall = func(action, _ string, _ ...string) bool { return action == "show" }
		off      firewall = func(string, string, ...string) bool { return false }
	)
	networks := []string{"10.0.0.0/8"}
	for name, c := range map[string]struct {
		netsh firewall
		allow []string
		fails bool
	}{
		"working":               {working, networks, false},
		"refusing":              {refusing, networks, true},
		"refusing, no networks": {refusing, nil, false},
		"off":                   {off, networks, false},
	} {
		var report host.Report
		r := host.Registration{Allow: c.allow, Surfaces: []config.Surface{
			{Name: "node", Proto: "tcp", Port: 6674, Scope: config.ScopeNetwork},
		}}
		if c.netsh.open([]string{"an old rule"}, r, &report); (report.Err() != nil) != c.fails {
			t.Errorf("%s: %+v", name, report)
		}
	}
}

func TestRulesAreScopedToTheProgram(t *testing.T) {
	reply := config.Surface{Name: config.SurfaceReply, Proto: "udp", Scope: config.ScopeSegment}
	r := host.Registration{Name: "PaceNode", Program: `C:\p.exe`, Surfaces: []config.Surface{reply}}
	rules := firewallRules(r, new(host.Report))
	if len(rules) != 1 || !strings.Contains(rules[0], `|program=C:\p.exe|`) || strings.Contains(rules[0], "service=") {
		t.Errorf("got %q", rules)
	}
}

func TestMetricsOpenOnlyToListedNetworks(t *testing.T) {
	r := host.Registration{Surfaces: new(config.Config{AdminListen: ":6690"}).Surfaces()}
	var report host.Report
	if rules := firewallRules(r, &report); rules != nil || len(report.Notes) != 1 {
		t.Errorf("without networks: the rules %q, and the notes %q", rules, report.Notes)
	}

	r.Allow = []string{"10.0.0.0/8"}
	if rules := firewallRules(r, &report); len(rules) != 1 || !strings.Contains(rules[0], "|remoteip=10.0.0.0/8|") {
		t.Errorf("with a network: %q", rules)
	}
}
