package enroll

const (
	metricRequests        = "pace_enrollment_requests_total"
	metricApprovalsManual = "pace_enrollment_approvals_manual_total"
	metricApprovalsAuto   = "pace_enrollment_approvals_auto_total"
	metricRejections      = "pace_enrollment_rejections_total"
	metricRequestsExpired = "pace_enrollment_requests_expired_total"
	metricRequestsCleared = "pace_enrollment_requests_cleared_total"
	metricRequestsEvicted = "pace_enrollment_requests_evicted_total"

	// RefusedMetric counts refused join requests by reason.
	RefusedMetric = "pace_enrollment_requests_refused_total"
)

// Counters describes the counters without labels.
var Counters = []struct{ Metric, Help string }{
	{metricRequests, "Join requests received."},
	{metricApprovalsManual, "Machines approved by an administrator."},
	{metricApprovalsAuto, "Machines approved automatically."},
	{metricRejections, "Join requests rejected by an administrator."},
	{metricRequestsExpired, "Join requests not renewed for ten minutes."},
	{metricRequestsCleared, "Join requests cleared by an administrator."},
	{metricRequestsEvicted, "Join requests evicted from a full waiting list."},
}

// Reasons to refuse a join request.
const (
	RefusalInvalid   = "invalid"
	RefusalFormat    = "format"
	RefusalSignature = "signature"
	RefusalRevoked   = "revoked"
	RefusalRejected  = "rejected"
	RefusalSource    = "source"
	RefusalListFull  = "list-full"
)

// Refusals lists all reasons.
var Refusals = []string{
	RefusalInvalid, RefusalFormat, RefusalSignature, RefusalRevoked, RefusalRejected, RefusalSource, RefusalListFull,
}
