package api

import "net/netip"

// VoterTrial asks a member to try the ports of a voter.
type VoterTrial struct {
	ID string `json:"id"`
	// Anew requires a new connection to the fleet port. Otherwise an open session counts.
	Anew bool `json:"anew,omitzero"`
	// ByLearners has a voter pass the trial on to its learners. It fails if none of them answers.
	ByLearners bool `json:"by_learners,omitzero"`
}

// VoterWatch asks a learner to watch the fleet port of a voter.
type VoterWatch struct {
	ID string `json:"id,omitempty"` // of the voter; "" stands for the sender
}

// ReachedPorts says which of a voter's two ports a member reaches.
type ReachedPorts struct {
	FleetPort bool `json:"fleet_port"`
	RaftPort  bool `json:"raft_port"`
	// OnlyAt is where the member has reached the fleet port, if the endpoint that the voter announces has failed.
	// It is only set for VoterTrial.Anew, and never behind a proxy.
	OnlyAt netip.AddrPort `json:"only_at,omitzero"`
}

// DigestRequest asks a voter for the digest of its state at a revision.
type DigestRequest struct {
	Revision uint64 `json:"revision"`
}

// StateDigest identifies a voter's whole state. Revision is not the requested one if the voter has already passed that,
// or has not reached it in time. Only the digests of one version can be compared.
type StateDigest struct {
	Revision uint64 `json:"revision"`
	Index    uint64 `json:"index,omitzero"` // of a log entry after which the voter has this state; 0 if unknown
	Version  string `json:"version"`
	Digest   string `json:"digest"`
}
