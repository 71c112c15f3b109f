package api

// RenderReport is the output of "pacectl render". It has no content of files; for that, use --out.
type RenderReport struct {
	V        int             `json:"v"`
	Machines []string        `json:"machines"` // the names of those that were rendered
	Problems []RenderProblem `json:"problems"` // the exit status is 0 only if there is none
	LeftOut  []int           `json:"left_out"` // the lines in pace.yaml of the entries that none of the machines gets
}

// RenderProblem is one mistake in the folder.
type RenderProblem struct {
	Text     string   `json:"text"`
	Machines []string `json:"machines,omitempty"` // those that it stops; none for a mistake in a selector
}
