//go:build e2e && nightly

// Package monitoring runs Prometheus with our rules, set up as packaging/monitoring/README.md says.
package monitoring

import (
	"cmp"
	"encoding/json"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/test/lab"
)

func TestMain(m *testing.M) {
	lab.Timeout = 7 * time.Minute // A node reports a deferral only after five minutes.
	m.Run()
}

const configuration = `
global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [pace-node.rules.yml]
scrape_configs:
  - job_name: pace-node
    file_sd_configs:
      - files: [pace-targets-*.json]
`

// startVoters starts three voters that serve their metrics on the network.
func startVoters(lan *lab.LAN, flags ...string) (leader *lab.Node, others []*lab.Node) {
	var nodes []*lab.Node
	for _, name := range []string{"alder", "birch", "cedar"} {
		node := lan.Host().Node(name, flags...)
		node.Admin = ":6690"
		nodes = append(nodes, node)
	}
	return lab.Leader(lab.Voters(nodes...)...)
}

// prometheus is a running server.
type prometheus struct {
	t     *testing.T
	host  *lab.Host
	voter *lab.Node // where cron lists the targets
}

// startPrometheus shortens the wait of every rule, and returns once three voters answer without an alert.
func startPrometheus(t *testing.T, host *lab.Host, voter *lab.Node) *prometheus {
	rules, err := os.ReadFile(lab.Source("packaging/monitoring/pace-node.rules.yml"))
	lab.Check(t, err)
	shortened := regexp.MustCompile(`(?m)^( +for:) \w+$`).ReplaceAllString(string(rules), "$1 10s")
	// The alerts that count machines would otherwise last five minutes longer than their cause.
	shortened = regexp.MustCompile(`(pace_machines\{.*\})\[5m\]`).ReplaceAllString(shortened, "$1[10s]")
	lab.WriteFile(t, host.Dir+"/pace-node.rules.yml", shortened)

	p := &prometheus{t: t, host: host, voter: voter}
	p.rewriteTargets()
	file := lab.WriteFile(t, host.Dir+"/prometheus.yml", configuration)
	host.Background(lab.Command("prometheus", "--config.file="+file, "--storage.tsdb.path="+host.Dir+"/data"))
	lab.Until(t, "Prometheus scrapes the voters", func() (bool, any) {
		up, err := p.query("up == 1")
		return len(up) == 3, err
	})
	p.awaitAlerts()
	return p
}

// rewriteTargets does the work of cron.
func (p *prometheus) rewriteTargets() {
	const script = `"$0" --state-dir="$1" machines "$2" --format=prometheus >"$3.new" && mv "$3.new" "$3"`
	for _, machines := range []string{"voter", "role=web"} {
		file := p.host.Dir + "/pace-targets-" + machines + ".json"
		p.voter.Host.Run("sh", "-c", script, lab.Built("pacectl"), p.voter.Dir, machines, file)
	}
}

// query returns each series as its alert's name, followed by its problem or else its machine.
func (p *prometheus) query(expression string) (found []string, err error) {
	var answer struct {
		Data struct {
			Result []struct {
				Metric struct{ AlertName, Instance, ID string }
			}
		}
	}
	_, body := p.host.Get("http://127.0.0.1:9090/api/v1/query?query=" + url.QueryEscape(expression))
	err = json.Unmarshal([]byte(body), &answer)
	for _, series := range answer.Data.Result {
		labels := series.Metric
		found = append(found, strings.TrimSpace(labels.AlertName+" "+cmp.Or(labels.ID, labels.Instance)))
	}
	slices.Sort(found)
	return found, err
}

// awaitAlerts waits until exactly these alerts fire, and no other is pending. want must be sorted.
func (p *prometheus) awaitAlerts(want ...string) {
	p.t.Helper()
	var rewritten time.Time
	lab.Until(p.t, "the alerts are: "+strings.Join(want, ", "), func() (bool, any) {
		if time.Since(rewritten) > 3*time.Second {
			p.rewriteTargets()
			rewritten = time.Now()
		}
		firing, _ := p.query(`ALERTS{alertstate="firing"}`)
		all, err := p.query("ALERTS")
		return err == nil && slices.Equal(firing, want) && slices.Equal(all, want), all
	})
}

func TestDeadLeaderRaisesAnAlertButALaptopDoesNot(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	old, others := startVoters(lan)
	laptop := lan.Host().Node("laptop").Join(old)
	p := startPrometheus(t, lan.Host(), others[0])

	laptop.Kill()
	old.Kill()
	p.awaitAlerts("PaceFleetWarning voter-offline", "PaceNodeDown "+old.Name)

	old.Start()
	p.awaitAlerts()
}

func TestDeferredNewMachineRaisesAnAlert(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	dir := lab.TempDir(t)
	helper := lab.Script(t, dir+"/helper", "cd "+dir+`
if grep -q dogwood && [ ! -e fixed ]; then
	echo '{"defer":true,"msg":"the CA is down"}'
else
	echo '{"configuration":{"greeting":"hello"}}'
fi`)
	leader, others := startVoters(lan, "--provision-helper="+helper)
	p := startPrometheus(t, lan.Host(), others[0])

	dogwood := lan.Host().Node("dogwood").Join(leader)
	p.awaitAlerts("PaceFleetWarning helper-deferring", "PaceMachinesDeferred")

	lab.WriteFile(t, dir+"/fixed", "")
	leader.Retry("apply", "dogwood")
	dogwood.AwaitGreeting("hello")
	p.awaitAlerts()
}
