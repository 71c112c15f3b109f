package monitoring

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api/metrics"
)

// seriesOf returns promtool's input for a node on which the helper and the provisioning take this long, every minute.
func seriesOf(t *testing.T, took time.Duration) string {
	t.Helper()
	registry := metrics.New(nil, nil)
	registry.Observe(metrics.ProvisionHelperSeconds, took)
	registry.Observe(metrics.ProvisionDurationSeconds, took)
	var page, input strings.Builder
	if err := registry.WriteText(&page); err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(page.String()) {
		if name, count, _ := strings.Cut(strings.TrimSpace(line), " "); strings.Contains(name, "_bucket{") {
			fmt.Fprintf(&input, "  - {series: '%s', values: '0+%sx20'}\n", name, count)
		}
	}
	return input.String()
}

// Prometheus guesses a quantile between two buckets, so the queries must fit the buckets that a node really has.
func TestQuantilesFitTheBuckets(t *testing.T) {
	file := "tests:\n"
	expect := func(query string, holds bool) {
		samples := map[bool]string{true: "[{labels: '{}', value: 1}]", false: "[]"}[holds]
		file += fmt.Sprintf("  - {eval_time: 20m, expr: %q, exp_samples: %s}\n", "count("+query+")", samples)
	}

	queries := expressions(t)
	for _, seconds := range []float64{0.021, 0.11, 0.6, 2.1, 4.9, 5.1, 11, 61, 400} {
		input := seriesOf(t, time.Duration(seconds*float64(time.Second)))
		file += "- interval: 1m\n  input_series:\n" + input + "  promql_expr_test:\n"
		for name, query := range queries {
			switch {
			case name == "PaceHelperSlow":
				expect(query, seconds > 5)
			case strings.Contains(query, "histogram_quantile"):
				expect(fmt.Sprintf("%s > %g < %g", query, seconds/2.5, seconds*2.5), true)
			}
		}
	}

	path := filepath.Join(t.TempDir(), "quantiles.yml")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "test", "rules", path)
}
