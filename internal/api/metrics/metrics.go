// Package metrics declares the metrics, in series.go, and exports them to Prometheus.
//
// A series is one metric with one combination of label values. Each metric lists all of its combinations in advance,
// in Metric.Values. Only those series are exported.
package metrics

import (
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/util/limit"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/expfmt"
)

// Snapshot holds the values of one scrape. It is safe for concurrent use.
type Snapshot struct{ values sync.Map }

// buckets are the upper bounds of every histogram, in seconds. The last is the longest timeout of a helper.
// Prometheus guesses a quantile anywhere between two bounds. So they must be close, and an alert's limit must be one.
var buckets = []float64{0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 3, 5, 7, 10, 20, 30, 60, 120, 300, 600}

// Set sets a gauge.
func (s *Snapshot) Set(gauge Gauge, value float64) { s.values.Store(series(gauge), value) }

// SetTotal sets a counter to a total. Use it for a component that counts by itself, and does not call Registry.Add.
func (s *Snapshot) SetTotal(counter Counter, total float64) { s.values.Store(series(counter), total) }

// get returns the value of a series, or 0 if it was not set.
func (s *Snapshot) get(key series) float64 {
	value, _ := s.values.Load(key)
	number, _ := value.(float64)
	return number
}

// Registry exports every metric, starting at zero. It is safe for concurrent use.
type Registry struct {
	log        *limit.Log
	board      *conditions.Board
	histograms map[series]prometheus.Histogram // by series; read-only

	mu     sync.Mutex
	source func(*Snapshot)
	added  map[series]float64 // the sums of Add, with an entry for every declared series
}

// New returns the node's metrics. board supplies pace_condition. Both arguments may be nil.
func New(board *conditions.Board, logger *slog.Logger) *Registry {
	m := &Registry{log: limit.NewLog(logger), board: board, added: map[series]float64{}}
	m.histograms = map[series]prometheus.Histogram{}
	for _, metric := range All {
		for _, labels := range metric.Values {
			key := metric.with(labels...)
			m.added[key] = 0
			if metric.Kind == KindHistogram {
				options := prometheus.HistogramOpts{Name: metric.Name, Help: metric.Help, Buckets: buckets}
				vector := prometheus.NewHistogramVec(options, metric.Labels)
				m.histograms[key] = vector.WithLabelValues(labels...).(prometheus.Histogram)
			}
		}
	}
	return m
}

// SetSource sets the function that supplies values at each scrape. The function must be quick.
// Pass nil to remove it.
func (m *Registry) SetSource(source func(*Snapshot)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.source = source
}

// Add adds to a counter. It does nothing if m is nil.
func (m *Registry) Add(counter Counter, value float64) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()

	key := series(counter)
	if !m.isDeclared(key) {
		m.logUndeclared(key)
		return
	}
	m.added[key] += value
}

// Observe adds a sample to a histogram.
func (m *Registry) Observe(histogram Histogram, d time.Duration) {
	if h := m.histograms[series(histogram)]; h != nil {
		h.Observe(d.Seconds())
	}
}

// isDeclared reports whether the metric lists the label value. The caller holds m.mu.
func (m *Registry) isDeclared(key series) bool {
	_, ok := m.added[key]
	return ok
}

func (m *Registry) logUndeclared(key series) {
	m.log.At(slog.LevelError, key.Name, "Bug: a label value is not declared", "metric", key.Name, "value", key.values)
}

// Handler serves the Prometheus text format. It reports errors to the scraper, with status 500.
func (m *Registry) Handler() http.Handler {
	// The page is small. Compressing it would cost more than the rest of a scrape, and a megabyte of memory.
	return promhttp.HandlerFor(m.withRuntime(), promhttp.HandlerOpts{DisableCompression: true})
}

// WriteText writes the text that Handler serves.
func (m *Registry) WriteText(w io.Writer) error {
	families, err := m.withRuntime().Gather()
	if err != nil {
		return err
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return nil
}

// withRuntime returns the node's metrics together with those of Go's runtime and of the process.
func (m *Registry) withRuntime() prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(m, collectors.NewGoCollector(), processCollector{})
	return registry
}

// Describe implements prometheus.Collector. It sends nothing, so registering does not call the source.
func (m *Registry) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *Registry) Collect(out chan<- prometheus.Metric) {
	snapshot := m.measure()

	m.mu.Lock()
	defer m.mu.Unlock()
	for key := range snapshot.values.Range {
		if key := key.(series); !m.isDeclared(key) {
			m.logUndeclared(key)
		}
	}

	for _, metric := range All {
		desc := prometheus.NewDesc(metric.Name, metric.Help, metric.Labels, nil)
		for _, labels := range metric.Values {
			key := metric.with(labels...)
			value := snapshot.get(key) + m.added[key] // A value may come from the source or from Add.
			switch metric.Kind {
			case KindCounter:
				out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, value, labels...)
			case KindGauge:
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
			case KindHistogram:
				out <- m.histograms[key]
			}
		}
	}
}

// measure collects one scrape's values from the source, and sets pace_condition to 1 for each failing health check.
// It does not hold m.mu meanwhile, because the source may call Add.
func (m *Registry) measure() *Snapshot {
	m.mu.Lock()
	source := m.source
	m.mu.Unlock()

	snapshot := &Snapshot{}
	if source != nil {
		source(snapshot)
	}
	if m.board != nil {
		for _, c := range m.board.List() {
			snapshot.Set(Gauge(raised.with(c.ID, c.Severity)), 1) // raised is the metric pace_condition.
		}
	}
	return snapshot
}
