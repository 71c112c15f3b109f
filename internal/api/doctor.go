package api

// DoctorReport is what pacectl doctor prints.
type DoctorReport struct {
	V        int             `json:"v"`
	Target   string          `json:"target,omitempty"` // the other machine; absent for this one
	Verdict  string          `json:"verdict"`          // the worst of the findings
	Findings []DoctorFinding `json:"findings"`         // worst first
}

// DoctorFinding is one result of a check.
type DoctorFinding struct {
	Check   string `json:"check"`
	Verdict string `json:"verdict"`          // ok, unknown, notice, warning, problem
	Detail  string `json:"detail"`           // a sentence
	Remedy  string `json:"remedy,omitempty"` // a command to paste
	RunOn   string `json:"run_on,omitempty"` // the machine to run Remedy on, if it is not this one
}
