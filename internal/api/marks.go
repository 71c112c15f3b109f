package api

import (
	"encoding/json"
	"slices"
)

// Marks are what an operator's program can add to the request for any change.
type Marks struct {
	// Login is the operator's account, for the audit log. Nobody verifies it.
	Login string `json:"login,omitempty"`
	// FoundsFleet confirms that the change may found a separate fleet. It answers wire.CodeFoundsFleet.
	FoundsFleet bool `json:"founds_fleet,omitempty"`
}

// Marked returns the request with the marks, if it is for a change. Call it before ForLeader.
func (r Request) Marked(marks Marks) Request {
	if r.Route != Change || marks == (Marks{}) {
		return r
	}

	// Both JSON objects become one: {"op":"set"} and {"founds_fleet":true} give {"op":"set","founds_fleet":true}.
	document, attachment := SplitPayload(r.Payload)
	added, _ := json.Marshal(marks) // Text and flags always encode.
	r.Payload = JoinPayload(slices.Concat(document[:len(document)-1], []byte(","), added[1:]), attachment)
	return r
}

// establishes reports whether op can be the first change of a fleet, after which that fleet joins no other.
func (op *operation) establishes() bool {
	switch op.name {
	case "approve", "start-auto-approve", "create-invite", "admit-learner", "promote":
		return true
	case "set", "pause", "label", "set-rows", "set-secret", "add-signers", "push":
		return true
	}
	return false
}
