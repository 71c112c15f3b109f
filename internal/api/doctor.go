package api

import (
	"context"
)

// DoctorReport is what `pacectl doctor` prints: what was looked at on this machine, or of another one from here.
type DoctorReport struct {
	V        int             `json:"v"`
	Target   string          `json:"target,omitempty"` // the other machine, as it was typed; left out: this one
	Verdict  string          `json:"verdict"`          // the worst of the findings
	Findings []DoctorFinding `json:"findings"`         // worst first
}

// DoctorFinding is what one check found.
type DoctorFinding struct {
	Check   string `json:"check"`            // its name
	Looks   string `json:"looks_at"`         // for a person
	Verdict string `json:"verdict"`          // ok, unknown, notice, warning, problem
	Detail  string `json:"detail"`           // a sentence
	Remedy  string `json:"remedy,omitempty"` // a command to paste; left out where nothing is to be done
}

// DoctorAsk is what a look at a machine may ask of its node, and how it tells that it goes on.
type DoctorAsk struct {
	Node     func(context.Context) (NodeStatus, error)
	Facts    func(context.Context) (NodeFacts, error)
	Progress func(text string) // "" ends it
}
