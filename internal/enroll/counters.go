package enroll

// Counter names a counter of the waiting list.
type Counter uint8

// Counters.
const (
	CountRequests Counter = iota
	CountApprovalsManual
	CountApprovalsAuto
	CountRejections
	CountRequestsExpired
	CountRequestsCleared
	CountRequestsEvicted
	counters
)

// CounterRow describes the metric of a counter.
type CounterRow struct {
	Counter      Counter
	Metric, Help string
}

// Counters lists all counters.
var Counters = []CounterRow{
	{CountRequests, "pace_enrollment_requests_total", "Join requests received."},
	{CountApprovalsManual, "pace_enrollment_approvals_manual_total", "Machines approved by an administrator."},
	{CountApprovalsAuto, "pace_enrollment_approvals_auto_total", "Machines approved automatically."},
	{CountRejections, "pace_enrollment_rejections_total", "Join requests rejected by an administrator."},
	{CountRequestsExpired, "pace_enrollment_requests_expired_total", "Join requests not renewed for ten minutes."},
	{CountRequestsCleared, "pace_enrollment_requests_cleared_total", "Join requests cleared by an administrator."},
	{CountRequestsEvicted, "pace_enrollment_requests_evicted_total",
		"Join requests evicted from a full waiting list."},
}

// RefusedMetric counts refused join requests by reason.
const RefusedMetric = "pace_enrollment_requests_refused_total"

// Refusal is why a join request was refused.
type Refusal uint8

// Refusals.
const (
	RefusalNone Refusal = iota
	RefusalInvalid
	RefusalFormat
	RefusalSignature
	RefusalNotLeader
	RefusalRevoked
	RefusalRejected
	RefusalSource
	RefusalListFull
	refusals
)

// RefusalRow gives the metric label of a refusal.
type RefusalRow struct {
	Refusal Refusal
	Reason  string
}

// Refusals lists all refusals.
var Refusals = []RefusalRow{
	{RefusalInvalid, "invalid"},
	{RefusalFormat, "format"},
	{RefusalSignature, "signature"},
	{RefusalNotLeader, "not-leader"},
	{RefusalRevoked, "revoked"},
	{RefusalRejected, "rejected"},
	{RefusalSource, "source"},
	{RefusalListFull, "list-full"},
}

// Counts holds the counters. They can outlive a List, so that metrics do not reset with each term.
type Counts struct {
	events  [counters]uint64
	refused [refusals]uint64
}

// Count returns the value of a counter.
func (c *Counts) Count(counter Counter) uint64 { return c.events[counter] }

// Refused returns how many join requests were refused for a reason.
func (c *Counts) Refused(r Refusal) uint64 { return c.refused[r] }
