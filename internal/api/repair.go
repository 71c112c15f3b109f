package api

// RepairState says how a machine's latest repair went.
type RepairState string

// The values of RepairState.
const (
	RepairRunning  RepairState = "running"
	RepairDeferred RepairState = "deferred" // it waits, for example because the bundle's ready script says "not now"
	RepairFailed   RepairState = "failed"
	RepairDone     RepairState = "repaired"
)

// Repair describes the repairs of one machine: the leader has it apply its bundle again if check keeps failing.
type Repair struct {
	State  RepairState `json:"state"`           // running, deferred, failed or repaired
	Why    string      `json:"why,omitempty"`   // it is deferred
	Ended  int64       `json:"ended,omitempty"` // when a repair last had a result, in Unix seconds
	Recent int         `json:"recent"`          // how many repairs had a result in the last 24 hours; the limit is 3
}

// SuspendedGroup is a group of machines that is not repaired for a day, because repairs have failed on three of them.
type SuspendedGroup struct {
	Group string `json:"group"` // such as "debian/amd64 role=web"
	Until int64  `json:"until"` // Unix seconds
}
