package wire

// Limits, in bytes unless noted. A push here is a further message that follows the answer on a stream.
const (
	MaxID           = 64 // an id, such as a fleet's or a machine's
	MaxEndpoint     = 1024
	MaxMembers      = 10        // the number of member ids in a Summary
	MaxSnapshot     = 64 << 20  // a learner's copy of the state
	MaxState        = 420 << 20 // a voter's copy of the state
	MaxAnswer       = 1 << 20   // one answer or push
	MaxStatusAnswer = 8 << 20   // replaces MaxAnswer for pacectl's operations, which can list many machines

	// SnapshotChunkSize and MaxCommand leave room for the other fields of a push.
	SnapshotChunkSize = MaxAnswer - 128
	MaxCommand        = MaxAnswer - 128

	maxSnapshotChunks = 4096 // the number of pieces in which one snapshot is sent
	maxErrorText      = 4096 // large enough for the encoded MergeOrder in a CodeMerged error
	maxErrorHint      = 1024
)
