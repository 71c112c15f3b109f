package doctor

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/host"
)

const macFirewall = "/usr/libexec/ApplicationFirewall/socketfilterfw"

// firewall is this machine's active input firewall.
type firewall struct {
	kind   string   // firewalld, ufw, nft, iptables, windows or macos; "" if none was found
	allows bool     // it has a rule for the node
	args   []string // for the fix: nft's family, table and chain, or the program on macOS
}

// detectFirewall asks the tools that manage other firewalls first.
func detectFirewall(ctx context.Context, goos, program string, run host.Runner) firewall {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	// prints reports whether a command succeeds with output that matches the pattern.
	prints := func(pattern string, command ...string) bool {
		out, err := run(ctx, command[0], command[1:]...)
		return err == nil && regexp.MustCompile(pattern).MatchString(out)
	}
	switch {
	case goos == "windows":
		allows := prints("", "netsh", "advfirewall", "firewall", "show", "rule", "name=PaceNode node tcp/6674")
		return firewall{kind: "windows", allows: allows}
	case goos == "darwin" && prints("enabled", macFirewall, "--getglobalstate"):
		return firewall{"macos", prints("/pace-node", macFirewall, "--listapps"), []string{program}}
	case prints("", "firewall-cmd", "--state"):
		byPort := prints("", "firewall-cmd", "--query-port=6674/tcp")
		return firewall{kind: "firewalld", allows: byPort || prints("", "firewall-cmd", "--query-service=pace-node")}
	case prints("Status: active", "ufw", "status"):
		return firewall{kind: "ufw", allows: prints("pace-node|6681", "ufw", "status")}
	}
	ruleset, _ := run(ctx, "nft", "-j", "list", "ruleset")
	if chain := droppingChain(ruleset); chain != nil {
		list := append([]string{"nft", "list", "chain"}, chain...)
		return firewall{"nft", prints(`\b(6674|pace-node)\b.* accept`, list...), chain}
	}
	if prints("DROP|REJECT", "iptables", "-S", "INPUT") {
		return firewall{kind: "iptables", allows: prints(`\b6674\b.* -j ACCEPT`, "iptables", "-S", "INPUT")}
	}
	return firewall{}
}

// droppingChain returns the family, table and name of the first IPv4 input chain that drops packets, or nil.
func droppingChain(ruleset string) []string {
	var doc struct {
		Nftables []struct {
			Chain struct{ Family, Table, Name, Hook, Policy string }
			Rule  struct {
				Family, Table, Chain string
				Expr                 []struct{ Drop, Reject json.RawMessage }
			}
		}
	}
	_ = json.Unmarshal([]byte(ruleset), &doc) // Invalid JSON has no chains.
	input := map[[3]string]bool{}
	for _, item := range doc.Nftables {
		if c := item.Chain; c.Hook == "input" && (c.Family == "ip" || c.Family == "inet") {
			if c.Policy == "drop" {
				return []string{c.Family, c.Table, c.Name}
			}
			input[[3]string{c.Family, c.Table, c.Name}] = true
		}
		chain := [3]string{item.Rule.Family, item.Rule.Table, item.Rule.Chain}
		for _, e := range item.Rule.Expr {
			if input[chain] && (e.Drop != nil || e.Reject != nil) {
				return chain[:]
			}
		}
	}
	return nil
}

func checkFirewall(f *facts) findings {
	w, verdict := f.firewall, notice
	switch blocked := f.raised("peers-never-authenticated"); {
	case w.kind == "" && f.firewallHidden:
		return found(unknown, "Only root can check the firewall", runDoctor)
	case w.kind == "":
		return passed("No active firewall was found")
	case w.allows && !blocked:
		return passed("The firewall (" + w.kind + ") has a rule for the node")
	case blocked || f.raised("nobody-heard"):
		verdict = warning
	}
	detail := "The firewall (" + w.kind + ") is active and may block the node's ports"
	switch w.kind {
	case "windows":
		return found(verdict, detail, install)
	case "macos":
		return found(verdict, detail, "sudo "+macFirewall+" --add {program}", w.args...)
	case "nft", "iptables":
		detail += ". This command opens them until the next reboot"
	}
	if !slices.ContainsFunc(f.ports, func(p port) bool { return p.Port == 6682 }) {
		detail += ". One UDP port changes at each start, unless you set --discovery-reply-port=6682"
	}
	return found(verdict, detail, w.openCommand(f.ports))
}

// openCommand returns the Linux command that opens the ports that other machines use.
func (w firewall) openCommand(ports []port) string {
	numbers, firewalld := map[string][]string{}, "sudo firewall-cmd --permanent"
	for _, p := range ports {
		if p.Name != config.SurfaceAdmin {
			numbers[p.Proto] = append(numbers[p.Proto], p.PortText())
			firewalld += " --add-port=" + p.PortText() + "/" + p.Proto
		}
	}
	var commands []string
	for _, proto := range slices.Sorted(maps.Keys(numbers)) {
		switch list := strings.Join(numbers[proto], ","); w.kind {
		case "firewalld":
			return firewalld + " && sudo firewall-cmd --reload"
		case "ufw":
			commands = append(commands, "sudo ufw allow "+list+"/"+proto)
		case "iptables":
			commands = append(commands, "sudo iptables -I INPUT -p "+proto+" -m multiport --dports "+list+" -j ACCEPT")
		case "nft":
			insert := api.Command("sudo nft insert rule {family} {table} {chain} ", w.args...)
			commands = append(commands, insert+proto+" dport '{"+list+"}' accept")
		}
	}
	return strings.Join(commands, " && ")
}
