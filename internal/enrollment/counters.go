package enrollment

// Counter names a metric of the leader's list of join requests.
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

// Counters has the metric's name and help text for each Counter.
// Refused join requests have no Counter. They have a separate metric, with one of Refusals as its label.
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
	RefusalInvalid   = "invalid"    // a field of the request is invalid
	RefusalFormat    = "format"     // the machine cannot read the fleet's data format
	RefusalSignature = "signature"  // the signature is invalid, or the connection uses another key
	RefusalID        = "id"         // the machine's id does not belong to its key
	RefusalRevoked   = "revoked"    // the fleet has revoked the key
	RefusalRejected  = "rejected"   // an administrator has rejected the machine
	RefusalSource    = "source"     // too many machines from the same address are waiting
	RefusalListFull  = "list-full"  // too many machines are waiting in total
	RefusalFleetFull = "fleet-full" // the fleet has reached its limit of machines
)

// Refusals lists all reasons to refuse a join request. Package metrics uses them as the values of the label "reason".
var Refusals = []string{
	RefusalInvalid, RefusalFormat, RefusalSignature, RefusalID,
	RefusalRevoked, RefusalRejected, RefusalSource, RefusalListFull, RefusalFleetFull,
}
