package api

import (
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"pace-node/internal/limit"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Snapshot holds the values of one scrape. It is safe for concurrent use.
type Snapshot struct{ values sync.Map }

// buckets are the upper bounds of every histogram, in seconds.
var buckets = []float64{0.005, 0.02, 0.1, 0.5, 2, 10, 60, 300}

// Set sets a counter or gauge. labels are the label values, in the order of Metric.Labels.
func (s *Snapshot) Set(name string, value float64, labels ...string) {
	s.values.Store(seriesKey(name, labels), value)
}

func seriesKey(name string, labels []string) string { return name + "/" + strings.Join(labels, "/") }

// Metrics exports every row of Series, starting at zero. It is safe for concurrent use.
type Metrics struct {
	log        *limit.Log
	board      *Board
	histograms map[string]prometheus.Histogram // by series; read-only

	mu     sync.Mutex
	source func(*Snapshot)
	own    map[string]float64 // the sums of Add, with an entry for every series
}

// NewMetrics returns the node's metrics. board supplies pace_condition. Both arguments may be nil.
func NewMetrics(board *Board, logger *slog.Logger) *Metrics {
	m := &Metrics{log: limit.NewLog(logger), board: board, own: map[string]float64{}}
	m.histograms = map[string]prometheus.Histogram{}
	for _, row := range Series {
		for _, labels := range row.Values {
			key := seriesKey(row.Name, labels)
			m.own[key] = 0
			if row.Kind == Histogram {
				options := prometheus.HistogramOpts{Name: row.Name, Help: row.Help, Buckets: buckets}
				vector := prometheus.NewHistogramVec(options, row.Labels)
				m.histograms[key] = vector.WithLabelValues(labels...).(prometheus.Histogram)
			}
		}
	}
	return m
}

// SetSource sets the function that supplies values at each scrape. It must be quick, or nil.
func (m *Metrics) SetSource(source func(*Snapshot)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.source = source
}

// Add adds to a counter or gauge of Series. It does nothing if m is nil.
func (m *Metrics) Add(name string, value float64, labels ...string) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if key := seriesKey(name, labels); m.declared(key) {
		m.own[key] += value
	}
}

// Observe adds a sample to a histogram of Series.
func (m *Metrics) Observe(name string, d time.Duration, labels ...string) {
	if h := m.histograms[seriesKey(name, labels)]; h != nil {
		h.Observe(d.Seconds())
	}
}

// declared reports whether Series has the key. A missing row is a bug.
func (m *Metrics) declared(key string) bool {
	_, ok := m.own[key]
	if !ok {
		m.log.At(slog.LevelError, key, "Bug: a metric is not declared", "series", key)
	}
	return ok
}

// Handler serves the Prometheus text format. It reports errors to the scraper, with status 500.
func (m *Metrics) Handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(m, collectors.NewGoCollector())
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

// Describe implements prometheus.Collector. It sends nothing, so registering does not call the source.
func (m *Metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(out chan<- prometheus.Metric) {
	m.mu.Lock()
	source := m.source
	m.mu.Unlock()
	var snap Snapshot
	if source != nil {
		source(&snap)
	}
	if m.board != nil {
		for _, c := range m.board.List() {
			snap.Set("pace_condition", 1, c.ID, c.Severity)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for key := range snap.values.Range {
		m.declared(key.(string))
	}
	for _, row := range Series {
		desc := prometheus.NewDesc(row.Name, row.Help, row.Labels, nil)
		for _, labels := range row.Values {
			key := seriesKey(row.Name, labels)
			value, _ := snap.values.Load(key)
			switch number, _ := value.(float64); row.Kind {
			case Counter:
				out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, number+m.own[key], labels...)
			case Gauge:
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, number+m.own[key], labels...)
			case Histogram:
				out <- m.histograms[key]
			}
		}
	}
}
