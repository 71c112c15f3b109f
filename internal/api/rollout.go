package api

// Rollout describes the newest bundle. Each machine's progress is in MemberStatus.Configuration.
type Rollout struct {
	Bundle  string `json:"bundle"`           // such as "20261224-140205"
	Serial  int64  `json:"serial"`           // from the bundle's signed header
	Started int64  `json:"started"`          // Unix seconds
	Canary  string `json:"canary,omitempty"` // the machine's name; empty until one is chosen
	Paused  bool   `json:"paused"`
	Why     string `json:"why,omitempty"` // why the rollout is paused, or what it waits for
	Done    bool   `json:"done"`          // every online machine that is not held has had its turn
	// Batches lists the batches so far, oldest first. Only the last one may still be running.
	Batches []RolloutBatch `json:"batches,omitempty"`
}

// RolloutBatch summarizes machines that got a bundle at the same time.
type RolloutBatch struct {
	Canary   bool   `json:"canary,omitempty"`
	First    string `json:"first"` // the first machine's name
	Machines int    `json:"machines"`
	Applied  int    `json:"applied"` // how many succeeded
	Seconds  int64  `json:"seconds"` // until the latest result
}
