package api

// ValuesRequest is the request of GetValues.
type ValuesRequest struct {
	All bool `json:"all,omitzero"` // ask for every file, and not only for configuration.json
	// Unless is the Digest of an earlier StoredAnswer. While that is still the machine's, the node waits for a change,
	// but for ten seconds at most.
	Unless *string `json:"unless,omitzero"`
}

// StoredAnswer is the answer that this machine has from its fleet. All its files are from one answer.
type StoredAnswer struct {
	Digest  string            `json:"digest"`            // changes with any file, also one that was not asked for
	Files   map[string][]byte `json:"files"`             // by relative path, with "/"
	Missing string            `json:"missing,omitempty"` // why the machine has no answer; the other fields are empty
}

// Values is this machine's configuration.json.
type Values struct {
	V             int               `json:"v"`
	Configuration map[string]string `json:"configuration"`
}
