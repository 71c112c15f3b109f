package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/api/metrics"
)

const (
	rulesFile     = "pace-node.rules.yml"
	rulesTestFile = "pace-node.rules_test.yml"
	dashboardFile = "pace-node-dashboard.json"
)

// foreign lists the series that come from Prometheus or the Go runtime.
var foreign = []string{"up", "process_resident_memory_bytes", "process_cpu_seconds_total"}

type rule struct {
	Alert, Expr, For    string
	Labels, Annotations map[string]string
}

type ruleFile struct {
	Groups []struct {
		Name  string
		Rules []rule
	}
}

func read[T any](t *testing.T, name string, unmarshal func([]byte, any) error) (out T) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err == nil {
		err = unmarshal(b, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func rules(t *testing.T) (out []rule) {
	t.Helper()
	for _, g := range read[ruleFile](t, rulesFile, yaml.Unmarshal).Groups {
		out = append(out, g.Rules...)
	}
	return out
}

type panel struct {
	Title   string
	Targets []struct{ Expr, RefID string }
}

type dashboard struct{ Panels []panel }

// grafana replaces the dashboard's variables with valid values.
var grafana = strings.NewReplacer("$__rate_interval", "5m", "$instance", ".*")

// expressions returns the expressions of the rules and the dashboard, by location.
func expressions(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	for _, r := range rules(t) {
		out[r.Alert] = r.Expr
	}
	for _, p := range read[dashboard](t, dashboardFile, json.Unmarshal).Panels {
		for _, target := range p.Targets {
			out[p.Title+" "+target.RefID] = grafana.Replace(target.Expr)
		}
	}
	return out
}

var (
	selector  = regexp.MustCompile(`\b([a-z][a-z_]+)(?:\{([^}]*)\})?`)
	matcher   = regexp.MustCompile(`([a-z_]+)(=~|!~|!=|=)"([^"]*)"`)
	durations = regexp.MustCompile(`\[[0-9]+[smhd]\]`)
	grouping  = regexp.MustCompile(`\b(?:by|on) \(([a-z_, ]*)\)`)
)

// words lists the identifiers that are not series.
var words = []string{
	"sum", "max", "rate", "increase", "by", "on", "and", "or", "unless", "absent", "histogram_quantile",
	"max_over_time",
}

// Every series, label and value in the rules and the dashboard must exist.
func TestEveryNamedSeriesExists(t *testing.T) {
	named := 0
	for where, expr := range expressions(t) {
		labels := map[string]bool{"instance": true, "job": true, "le": strings.Contains(expr, "_bucket")}
		rest := durations.ReplaceAllString(grouping.ReplaceAllString(expr, ""), "")
		for _, m := range selector.FindAllStringSubmatch(rest, -1) {
			name := m[1]
			if slices.Contains(words, name) || slices.Contains(foreign, name) {
				continue
			}
			named++
			row, ok := series(name)
			if !ok {
				t.Errorf("%s names %s, which is not in the table of metrics", where, name)
				continue
			}
			for _, l := range row.Labels {
				labels[l] = true
			}
			for _, m := range matcher.FindAllStringSubmatch(m[2], -1) {
				checkMatcher(t, where, row, m[1], m[2], m[3])
			}
		}
		for _, m := range grouping.FindAllStringSubmatch(expr, -1) {
			for l := range strings.SplitSeq(m[1], ",") {
				if l = strings.TrimSpace(l); !labels[l] {
					t.Errorf("%s groups by %q, which no series of it has: %s", where, l, expr)
				}
			}
		}
	}
	if named < 50 {
		t.Errorf("only %d names were found in the expressions", named)
	}
}

// series finds a metric by name, with or without a histogram suffix.
func series(name string) (metrics.Metric, bool) {
	for _, row := range metrics.All {
		if row.Name == name && row.Kind != metrics.KindHistogram {
			return *row, true
		}
		for _, suffix := range []string{"_bucket", "_sum", "_count"} {
			if row.Kind == metrics.KindHistogram && row.Name+suffix == name {
				return *row, true
			}
		}
	}
	return metrics.Metric{}, false
}

func checkMatcher(t *testing.T, where string, row metrics.Metric, label, op, value string) {
	t.Helper()
	if label == "instance" || label == "job" {
		return
	}
	at := slices.Index(row.Labels, label)
	if at < 0 {
		t.Errorf("%s: %s has no label %q", where, row.Name, label)
		return
	}
	want := "^(?:" + value + ")$"
	if op == "=" || op == "!=" {
		want = "^" + regexp.QuoteMeta(value) + "$"
	}
	re, err := regexp.Compile(want)
	if err != nil || !slices.ContainsFunc(row.Values, func(v []string) bool { return re.MatchString(v[at]) }) {
		t.Errorf("%s: %s has no series with %s %s %q", where, row.Name, label, op, value)
	}
}

// promtool runs Prometheus' own tool.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("this machine has no promtool (Debian's package prometheus)")
	}
	if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func TestPromtoolRules(t *testing.T)     { promtool(t, "check", "rules", "--lint-fatal", rulesFile) }
func TestPromtoolRuleTests(t *testing.T) { promtool(t, "test", "rules", rulesTestFile) }

// TestPromtoolDashboard validates the dashboard's expressions as recording rules.
func TestPromtoolDashboard(t *testing.T) {
	var text strings.Builder
	text.WriteString("groups:\n  - name: dashboard\n    rules:\n")
	i := 0
	for _, p := range read[dashboard](t, dashboardFile, json.Unmarshal).Panels {
		for _, target := range p.Targets {
			b, err := json.Marshal(grafana.Replace(target.Expr)) // a JSON string is valid YAML
			if err != nil {
				t.Fatal(err)
			}
			i++
			fmt.Fprintf(&text, "      - record: dashboard:%d\n        expr: %s\n", i, b)
		}
	}
	path := filepath.Join(t.TempDir(), "dashboard.yml")
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "check", "rules", path)
}
