package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pace-node/internal/config"
)

const (
	nftDrops = `{"nftables":[{"metainfo":{"version":"1.1"}},{"table":{"family":"inet","name":"fw"}},
		{"chain":{"family":"inet","table":"fw","name":"out","hook":"output","policy":"drop"}},
		{"chain":{"family":"inet","table":"fw","name":"in","hook":"input","policy":"accept"}},
		{"rule":{"family":"inet","table":"fw","chain":"in","expr":[{"match":{}},{"drop":null}]}}]}`
	nftPolicy = `{"nftables":[
		{"chain":{"family":"ip","table":"filter","name":"INPUT","hook":"input","policy":"drop"}}]}`
	nftCounts = `{"nftables":[{"chain":{"family":"inet","table":"seen","name":"in","hook":"input","policy":"accept"}},
		{"rule":{"family":"inet","table":"seen","chain":"in","expr":[{"counter":{}},{"accept":null}]}},
		{"rule":{"family":"inet","table":"seen","chain":"other","expr":[{"drop":null}]}}]}`
)

func TestDetectFirewall(t *testing.T) {
	type outputs = map[string]string // by command; other commands fail
	const nft, firewalld, mac = "nft -j list ruleset", "firewall-cmd --state", macFirewall + " --getglobalstate"
	const local, policy = "reg query " + localRulesKey, "reg query " + policyRulesKey
	const rule = "  {1}  REG_SZ  v2.30|Action=Allow|Active=TRUE|Dir=In|Protocol=6|LPort=6674|App=/Pace-Node|Name=x|"
	changed := func(from, to string) string { return strings.Replace(rule, from, to, 1) }
	ufwWith := func(rules ...string) outputs {
		return outputs{"ufw status": "Status: active\n" + strings.Join(rules, "\n")}
	}
	ports := []port{{Surface: config.Surface{Proto: "tcp", Port: 6674, Scope: config.ScopeNetwork}}}

	for _, c := range []struct {
		goos, want string
		outputs    outputs
	}{
		{"linux", "{firewalld false []}", outputs{firewalld: "", nft: nftDrops}},
		{"linux", "{firewalld true []}", outputs{firewalld: "", "firewall-cmd --query-service=pace-node": ""}},
		{"linux", "{ufw false []}", outputs{"ufw status": "Status: active\n22/tcp ALLOW"}},
		{"linux", "{ufw true []}", outputs{"ufw status": "Status: active\npace-node ALLOW"}},
		{"linux", "{ufw true []}", ufwWith("6681/udp ALLOW 10.0.0.0/8 # pace-node")},
		{"linux", "{ufw false []}", ufwWith("pace-node DENY Anywhere")},
		{"linux", "{ufw false []}", ufwWith("6681/udp ALLOW OUT Anywhere")},
		{"linux", "{ufw false []}", ufwWith("6681/udp REJECT Anywhere", "pace-node ALLOW Anywhere")},
		{"linux", "{ufw true []}", ufwWith("pace-node DENY 10.0.0.9", "pace-node ALLOW Anywhere")},
		{"linux", "{ufw true []}", ufwWith("pace-node ALLOW 10.0.0.0/8", "pace-node DENY Anywhere")},
		{"linux", "{nft false [inet fw in]}", outputs{"ufw status": "Status: inactive", nft: nftDrops}},
		{"linux", "{nft false [ip filter INPUT]}", outputs{nft: nftPolicy}},
		{"linux", "{ false []}", outputs{nft: nftCounts, "iptables -S INPUT": "-P INPUT ACCEPT"}},
		{"linux", "{iptables false []}", outputs{nft: "{", "iptables -S INPUT": "-P INPUT DROP"}},
		{"windows", "{windows false []}", nil},
		{"windows", "{windows true []}", outputs{local: rule}},
		{"windows", "{windows true []}", outputs{policy: changed("LPort=6674|", "")}},
		{"windows", "{windows false []}", outputs{local: rule + "Svc=PaceNode|"}},
		{"windows", "{windows false []}", outputs{local: changed("TRUE", "FALSE")}},
		{"windows", "{windows false []}", outputs{local: changed("6674", "7000")}},
		{"windows", "{windows false []}", outputs{local: changed("/Pace", "/old/Pace")}},
		{"windows", "{windows false []}", outputs{local: rule, policy: changed("Allow", "Block")}},
		{"darwin", "{ false []}", outputs{mac: "Firewall is disabled."}},
		{"darwin", "{macos true [/pace-node]}", outputs{mac: "enabled", macFirewall + " --listapps": "1 : /pace-node"}},
	} {
		run := func(_ context.Context, program string, args ...string) (string, error) {
			if out, known := c.outputs[program+" "+strings.Join(args, " ")]; known {
				return out, nil
			}
			return "", errors.New("no such program")
		}
		if got := fmt.Sprint(detectFirewall(t.Context(), c.goos, "/pace-node", ports, run)); got != c.want {
			t.Errorf("%v: got %s, want %s", c.outputs, got, c.want)
		}
	}
}
