package metrics

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api/conditions"
)

// scrape returns the samples of the pace_ metrics by name and labels.
func scrape(t *testing.T, m *Registry) map[string]float64 {
	t.Helper()
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if w.Code != http.StatusOK {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
	out := map[string]float64{}
	for line := range strings.Lines(w.Body.String()) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "pace_") {
			continue
		}
		series, value, _ := strings.CutLast(line, " ")
		v, err := strconv.ParseFloat(value, 64)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		out[series] = v
	}
	return out
}

func TestEverySeriesStartsAtZero(t *testing.T) {
	got := scrape(t, New(conditions.NewBoard(nil), nil))
	for name, value := range got {
		if value != 0 {
			t.Errorf("%s starts at %v", name, value)
		}
	}
	const neverRenamed = `discovery_beacons_over_bound_total discovery_proofs_refused_unknown_key_total
		discovery_proofs_refused_revoked_key_total discovery_proofs_refused_forged_total enrollment_approvals_auto_total
		provision_discovered_total provision_event_discovered_total provision_errors_total{stage="helper"}
		provision_busy_workers provision_waiting_nodes provision_work_queue_entries`
	for name := range strings.FieldsSeq(neverRenamed) {
		if _, ok := got["pace_"+name]; !ok {
			t.Errorf("pace_%s is missing", name)
		}
	}
}

func TestMetricsCombineAllSources(t *testing.T) {
	board := conditions.NewBoard(nil)
	m := New(board, nil)
	m.SetSource(func(s *Snapshot) { s.SetTotal(Requests.With("Hello"), 3) })
	m.Add(Requests.With("Hello"), 2)
	m.Add(Requests.With("undeclared"), 1)
	m.Observe(ProvisionHelperSeconds, time.Second)
	board.Raise(conditions.ForeignFleetVisible, "")
	got := scrape(t, m)
	for name, want := range map[string]float64{
		`pace_requests_total{verb="Hello"}`:                             5,
		`pace_requests_total{verb="undeclared"}`:                        0,
		`pace_provision_helper_seconds_bucket{le="2"}`:                  1,
		`pace_condition{id="foreign-fleet-visible",severity="warning"}`: 1,
	} {
		if got[name] != want {
			t.Errorf("%s is %v, want %v", name, got[name], want)
		}
	}
}
