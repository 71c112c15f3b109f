package api

import "slices"

// This file has the documents about the fleet's helper. The fleet records one voter whose helper answers, whoever
// leads. The helper of any other voter is a spare copy, which stands in while that voter is off.

// HelperStatus says whose helper answers. It answers GetHelper.
type HelperStatus struct {
	V int `json:"v"`
	// Voter has the fleet's helper. It is absent if the fleet records none. It may have been demoted or removed since.
	Voter *Machine `json:"voter,omitempty"`
	// Copies has the online voters with a working helper, and among them Voter if its helper works.
	Copies []Machine `json:"copies"`
	// StandIns has the voters whose copy has given machines first or other values since the last choice of a voter.
	StandIns []Machine `json:"stand_ins,omitempty"`
	// Doubt says why somebody must choose a voter with "pacectl helper VOTER".
	Doubt string `json:"doubt,omitempty"`
	// Unread says why Voter's helper could not be read just now, so that an edit would go unnoticed.
	// Only GetHelper reads it.
	Unread string `json:"unread,omitempty"`
}

// HasCopy reports whether this online voter has a working helper. h may be nil.
func (h *HelperStatus) HasCopy(id string) bool {
	return h != nil && slices.ContainsFunc(h.Copies, func(voter Machine) bool { return voter.ID == id })
}

// Describe returns a sentence that says whose helper answers.
func (h *HelperStatus) Describe() string {
	switch {
	case h.Voter != nil && h.HasCopy(h.Voter.ID):
		return "The fleet uses the helper on " + h.Voter.Name + "."
	case h.Voter != nil && len(h.Copies) > 0:
		return "The fleet uses the helper on " + h.Voter.Name + ", which cannot answer now. Another copy stands in."
	case h.Voter != nil:
		return "The fleet uses the helper on " + h.Voter.Name + ", which cannot answer now."
	}
	return "The fleet has not chosen a helper."
}

// HelperChoice is the request of "pacectl helper". Exactly one of its fields is set.
type HelperChoice struct {
	Voter  string `json:"voter,omitempty"` // an id
	None   bool   `json:"none,omitempty"`
	Accept bool   `json:"accept,omitempty"`
}

// HelperTrial asks for a dry run of the helper.
type HelperTrial struct {
	ID    string `json:"id"`             // of the machine
	Voter string `json:"voter,omitzero"` // the id of the voter whose copy runs; if empty, as in a real job
}

// AnswerCount counts the machines for which one voter's helper has answered an apply command.
type AnswerCount struct {
	Voter    string `json:"voter"` // its name
	Machines int    `json:"machines"`
	Changed  int    `json:"changed"` // the machines that got first or other values, and not only a renewed certificate
}
