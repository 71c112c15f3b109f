// Package monitoring holds Prometheus alert rules, a Grafana dashboard, and their tests.
package monitoring
