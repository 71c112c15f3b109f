package api

// This file has the documents about join requests.

// AutoApprove says whether join requests are auto-approved, and for how long.
type AutoApprove struct {
	Armed   bool  `json:"armed"` // auto-approve is on
	LeftMS  int64 `json:"left_ms,omitempty"`
	ArmedAt int64 `json:"armed_at,omitempty"` // Unix seconds
	// AskOn is the machine to ask instead, if this one is not the leader. Only the leader knows whether auto-approve is
	// on.
	AskOn string `json:"ask_on,omitempty"`
}

// Values of JoinRequest.Decision.
const (
	DecisionWaiting  = "waiting"
	DecisionApproved = "approved"
	DecisionAuto     = "auto-approved"
	DecisionRejected = "rejected"
)

// EnrollList lists the join requests.
type EnrollList struct {
	V       int           `json:"v"`
	FleetID string        `json:"cluster"`
	Window  AutoApprove   `json:"auto_approve"` // whether requests are auto-approved now
	Rows    []JoinRequest `json:"rows"`
	Full    bool          `json:"full,omitempty"` // a new request must replace a waiting one, or is refused
	// ReturningMS is for how long the list may still lack requests that waited before this leader started.
	ReturningMS int64 `json:"returning_ms,omitempty"`
}

// JoinRequest is one join request.
type JoinRequest struct {
	Decision string `json:"decision"` // waiting, approved, auto-approved, rejected
	ID       string `json:"id"`
	Key      string `json:"key"` // base64url
	Name     string `json:"name,omitempty"`
	Platform string `json:"platform,omitempty"`
	Version  string `json:"version,omitempty"`
	Endpoint string `json:"endpoint"` // host:port, as the machine claims
	Source   string `json:"source"`   // where the request came from
	AgeMS    int64  `json:"age_ms"`   // since the first request
	HeardMS  int64  `json:"heard_ms"` // since the latest request
	Attempts uint64 `json:"attempts"`
	// AddressDiffers is set if the endpoint and the source disagree.
	AddressDiffers bool `json:"address_differs,omitempty"`
	// NameTakenBy is the member that has the same name.
	NameTakenBy *NameClash `json:"name_taken_by,omitempty"`
	// ArmedAt is when auto-approve was turned on, if it approved this request. Unix seconds.
	ArmedAt int64 `json:"armed_at,omitempty"`
	// Approve is the command that approves a waiting request. Only --enroll-list sets it.
	Approve string `json:"approve,omitempty"`
}

// NameClash is a member with the same name as a waiting machine.
type NameClash struct {
	ID      string `json:"id"`
	HeardMS *int64 `json:"heard_ms"` // null: never heard
}

// PreApproved is a machine that was approved in advance.
type PreApproved struct {
	ID    string `json:"id"`
	Key   string `json:"key"`
	Voter bool   `json:"voter,omitempty"` // as a voter
}

// PendingJoin is this machine's own join request.
type PendingJoin struct {
	FleetID  string `json:"cluster"`
	Leader   string `json:"leader,omitempty"`
	Endpoint string `json:"endpoint"`
	Outcome  string `json:"outcome,omitempty"` // the leader's decision in its last signed answer
	AskedMS  int64  `json:"asked_ms"`          // since the first request
	HeardMS  *int64 `json:"heard_ms"`          // since the last signed answer
	// LeaderName is the name that the leader gave itself. It is empty until the leader has answered.
	LeaderName string `json:"leader_name,omitempty"`
}
