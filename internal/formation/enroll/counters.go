package enroll

// Counter names a counter without labels.
type Counter uint8

// The counters.
const (
	CountRequests Counter = iota
	CountApprovalsManual
	CountApprovalsAuto
	CountRejections
	CountRequestsExpired
	CountRequestsCleared
	CountRequestsEvicted
)

// Counters describes the counters without labels.
var Counters = []struct {
	Counter      Counter
	Metric, Help string
}{
	{
		Counter: CountRequests, Metric: "pace_enrollment_requests_total",
		Help: "Join requests received.",
	},
	{
		Counter: CountApprovalsManual, Metric: "pace_enrollment_approvals_manual_total",
		Help: "Machines approved by an administrator.",
	},
	{
		Counter: CountApprovalsAuto, Metric: "pace_enrollment_approvals_auto_total",
		Help: "Machines approved automatically.",
	},
	{
		Counter: CountRejections, Metric: "pace_enrollment_rejections_total",
		Help: "Join requests rejected by an administrator.",
	},
	{
		Counter: CountRequestsExpired, Metric: "pace_enrollment_requests_expired_total",
		Help: "Join requests not renewed for ten minutes.",
	},
	{
		Counter: CountRequestsCleared, Metric: "pace_enrollment_requests_cleared_total",
		Help: "Join requests cleared by an administrator.",
	},
	{
		Counter: CountRequestsEvicted, Metric: "pace_enrollment_requests_evicted_total",
		Help: "Join requests evicted from a full waiting list.",
	},
}

// Reasons to refuse a join request.
const (
	RefusalInvalid   = "invalid"
	RefusalFormat    = "format"
	RefusalSignature = "signature"
	RefusalID        = "id"
	RefusalRevoked   = "revoked"
	RefusalRejected  = "rejected"
	RefusalSource    = "source"
	RefusalListFull  = "list-full"
)

// Refusals lists all reasons.
var Refusals = []string{
	RefusalInvalid, RefusalFormat, RefusalSignature, RefusalID,
	RefusalRevoked, RefusalRejected, RefusalSource, RefusalListFull,
}
