package api

import (
	"slices"

	"pace-node/internal/fleet"
	"pace-node/internal/join/discovery"
	"pace-node/internal/join/enroll"
	"pace-node/internal/join/formation"
	"pace-node/internal/provision/queue"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// reasonNoRequest labels a stream on which no complete request arrived in time.
const reasonNoRequest = "no-request"

// The Prometheus types of Metric.Kind.
const (
	Counter   = "counter"
	Gauge     = "gauge"
	Histogram = "histogram"
)

// Metric declares one metric.
type Metric struct {
	Name, Kind, Help string
	Labels           []string
	Values           [][]string // every combination of label values; one empty one if there are no labels
}

func counter(name, help string) Metric {
	return Metric{name, Counter, help, nil, [][]string{nil}}
}
func gauge(name, help string) Metric { return Metric{name, Gauge, help, nil, [][]string{nil}} }
func histogram(name, help string) Metric {
	return Metric{name, Histogram, help, nil, [][]string{nil}}
}

// by gives the metric one label, with the values of all the lists.
func (r Metric) by(label string, values ...[]string) Metric {
	r.Labels, r.Values = []string{label}, slices.Collect(slices.Chunk(slices.Concat(values...), 1))
	return r
}

func names[T any](rows []T, name func(T) string) (out []string) {
	for _, r := range rows {
		out = append(out, name(r))
	}
	return out
}

// rpcs are the calls that the leader makes to provision a machine.
var rpcs = []string{"query", "inventory", "csr", "shutdown", "configure"}

// Series declares every metric.
var Series = slices.Concat(ownSeries, derivedSeries())

var ownSeries = []Metric{
	counter("pace_discovery_send_errors_total", "Datagrams that could not be sent."),
	counter("pace_discovery_receive_errors_total", "Errors while receiving datagrams."),
	counter("pace_discovery_receive_dropped_total", "Datagrams dropped because the receive queue was full."),
	gauge("pace_discovery_peers", "Machines found by discovery, authenticated or not."),
	gauge("pace_discovery_foreign_fleets", "Other fleets that were verified recently."),
	gauge("pace_formation_mode", "1 for the mode that this node is in.").
		by("mode", formation.ModeNames),
	gauge("pace_enrollment_waiting", "Join requests that wait for approval."),
	counter(enroll.RefusedMetric, "Refused join requests.").
		by("reason", enroll.Refusals),

	gauge("pace_sessions", "Open sessions. A stranger is a machine outside the fleet.").
		by("kind", transport.SessionKinds),
	counter("pace_sessions_refused_total", "Refused connections, sessions and streams.").
		by("reason", transport.RefusalReasons()),
	counter("pace_requests_total", "Requests received in full.").
		by("verb", names(wire.Verbs, func(r wire.VerbInfo) string { return r.Name })),
	counter("pace_requests_refused_total", "Requests that got an error, or did not arrive in time (no-request).").
		by("reason", []string{reasonNoRequest}, names(wire.Codes, func(r wire.CodeInfo) string { return r.Name })),
	counter("pace_admin_requests_refused_total", "Refused requests to --admin-listen.").by("reason", adminRefusals),
	counter("pace_dissolve_orders_refused_total", "Refused orders to merge into another fleet.").by("reason",
		fleet.OrderRefusals, []string{"malformed", "pinned"}),

	gauge("pace_fleet_revision", "Revision of the fleet state on this node."),
	gauge("pace_fleet_members", "Machines in the fleet.").
		by("role", names(fleet.Roles, func(r fleet.Role) string { return string(r) })),
	gauge("pace_follow_lag", "Revisions that this learner is behind its voter."),
	counter("pace_follow_switches_total", "Times this learner switched to another voter."),
	counter("pace_follow_snapshots_total", "Snapshots that this learner received."),
	gauge("pace_consensus_term", "Consensus term, 0 on a learner."),
	gauge("pace_consensus_is_leader", "1 while this node leads."),
	counter("pace_consensus_commits_total", "Entries committed while this node was a voter."),
	counter("pace_leases_refused_total", "Refused leases.").
		by("reason", []string{"not_leader", "wrong_fleet", "expired"}),

	counter("pace_provision_discover_cycles_total", "Rounds of broadcast discovery, not counting paused ones."),
	counter("pace_provision_leader_changes_total", "Times this node became the leader."),
	gauge("pace_provision_busy_workers", "Workers that are provisioning a machine."),
	gauge("pace_provision_work_queue_entries", "Entries in the work queue."),
	gauge("pace_provision_waiting_nodes", "Machines queued, running or in the 60 s delay."),
	gauge("pace_provision_paused", "1 while the queue is paused."),
	gauge("pace_provision_oldest_entry_seconds", "Age of the oldest entry in the queue."),
	histogram("pace_provision_rpc_seconds", "Duration of calls to machines.").by("rpc", rpcs),
	counter("pace_provision_rpc_errors_total", "Failed calls to machines.").by("rpc", rpcs),
	histogram("pace_provision_helper_seconds", "Run time of the helper program."),
	counter("pace_provision_helper_errors_total", "Failures of the helper program.").
		by("reason", []string{"start", "timeout", "exit", "output", "invalid"}),
	histogram("pace_provision_duration_seconds", "Time from queueing a machine to committing its success."),
	counter("pace_provision_discovered_total", "Machines queued by broadcast discovery."),
	counter("pace_provision_event_discovered_total", "Machines queued by their startup events."),
	counter("pace_provision_errors_total", "Failed runs.").by("stage", queue.Stages),
	counter("pace_provision_retries_total", "Retries, by the stage that had failed.").by("stage", queue.Stages),
	counter("pace_provision_provisioned_total", "Machines provisioned."),
	counter("pace_provision_deferred_total", "Machines deferred by the helper."),
	counter("pace_provision_shutdowns_total", "Machines told to shut down."),
	counter("pace_provision_unreachable_total", "Runs that found no session or no answer."),
	counter("pace_provision_refused_total", "Requests that the queue refused.").
		by("reason", names(queue.Refusals, func(v queue.Verdict) string { return string(v) })),

	gauge("pace_rollout_stage", "1 for the stage of the newest bundle's rollout. Only on the leader.").
		by("stage", plan.StageNames),
	gauge("pace_rollout_machines", "Machines by the state of their configuration. Only on the leader, after a push.").
		by("state", plan.StateNames[plan.UpToDate:]),
}

// derivedSeries returns the metrics that other tables declare.
func derivedSeries() []Metric {
	conditions := gauge("pace_condition", "1 while the health check fails. See docs/conditions.md.")
	conditions.Labels, conditions.Values = []string{"id", "severity"}, nil
	for _, c := range Conditions {
		conditions.Values = append(conditions.Values, []string{c.ID, c.Severity.String()})
	}
	out := []Metric{conditions}
	for _, r := range discovery.Counters {
		out = append(out, counter(r.Metric, r.Help))
	}
	for _, r := range formation.Counters {
		out = append(out, counter(r.Metric, r.Help))
	}
	for _, r := range enroll.Counters {
		out = append(out, counter(r.Metric, r.Help))
	}
	return out
}
