package metrics

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

const startTimeName = "process_start_time_seconds"

var processStarted = time.Now()

// processCollector is Prometheus' collector of the process_… metrics, with a start time of our own.
// The library computes that time from /proc/stat, which the service's sandbox hides (ProcSubset=pid).
type processCollector struct{}

// Describe implements prometheus.Collector. It sends nothing, because the metrics differ between systems.
func (processCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (processCollector) Collect(out chan<- prometheus.Metric) {
	standard := make(chan prometheus.Metric)
	go func() {
		defer close(standard)
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}).Collect(standard)
	}()
	for metric := range standard {
		if !strings.Contains(metric.Desc().String(), startTimeName) { // A Desc has no other way to tell its name.
			out <- metric
		}
	}

	desc := prometheus.NewDesc(startTimeName, "Start time of the process since unix epoch in seconds.", nil, nil)
	out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(processStarted.UnixMilli())/1000)
}
