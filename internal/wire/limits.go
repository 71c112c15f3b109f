package wire

// Limits, in bytes unless noted.
const (
	MaxID           = 64 // of a fleet, a machine or a step
	MaxEndpoint     = 1024
	MaxMembers      = 10        // ids in a summary
	MaxSnapshot     = 64 << 20  // a learner's copy of the state
	MaxState        = 288 << 20 // a voter's copy of the state
	MaxAnswer       = 1 << 20   // one answer or push
	MaxStatusAnswer = 8 << 20   // replaces MaxAnswer for operations, which can list many machines

	// SnapshotChunkSize and MaxCommand leave room for the other fields of a push.
	SnapshotChunkSize = MaxAnswer - 128
	MaxCommand        = MaxAnswer - 128

	maxSnapshotChunks = 4096 // chunks
	maxErrorText      = 4096 // fits a merge order
	maxErrorHint      = 1024
)
