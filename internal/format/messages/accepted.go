package messages

// AcceptedState is what a machine has accepted from its fleet. It has no value of a secret, but only serials: the
// rising version numbers in signed documents.
//
// A fleet that was recovered after losing its voters may have an older state than its machines.
// The leader finds that out by comparing each machine's AcceptedState with the state.
type AcceptedState struct {
	// Push and Serial describe the bundle of the latest attempt, or are 0. That attempt may still run, or have failed.
	// Its bundle counts all the same, because a machine that has begun a bundle refuses older ones.
	Push   int   `json:"push,omitempty"`
	Serial int64 `json:"serial,omitempty"`

	// HasBundle is set if the machine has an unfinished attempt, or one that has succeeded.
	// Secrets describes the unfinished attempt if there is one, and otherwise the last success.
	HasBundle bool `json:"has_bundle,omitempty"`

	Secrets map[string]int64         `json:"secrets,omitempty"` // the serial of each value, by name
	Labels  map[string]AcceptedLabel `json:"labels,omitempty"`  // by key

	// NewestSecrets has the highest serial that the machine has ever accepted for each secret, by name.
	// It refuses older values, even if the attempt with the newest one has failed.
	NewestSecrets map[string]int64 `json:"newest_secrets,omitempty"`

	RemovedSigners []string `json:"removed_signers,omitempty"` // the fingerprints that its signer list has removed

	// Former is not from the executor, which gets labels only with a bundle or a run, and only signed ones.
	Former FormerLabels `json:"former,omitzero"`
}

// FormerLabels are a machine's labels in the state that it gave up when it followed the recovery.
type FormerLabels struct {
	Revision uint64            `json:"revision"` // of that state; 0 if the machine gave up none
	Labels   map[string]string `json:"labels,omitempty"`
}

// AcceptedLabel is the last change of one label that the machine has accepted.
type AcceptedLabel struct {
	Value  string `json:"value,omitempty"`  // empty if the label was removed
	Serial int64  `json:"serial,omitempty"` // 0 if it is from an invite
}

// Labels describes the executor's record, so that the leader can compare it with the fleet's copy.
type Labels struct {
	Assigned map[string]string `json:"assigned,omitempty"`
	Refusal  string            `json:"refusal,omitempty"` // why a change was last refused
}
