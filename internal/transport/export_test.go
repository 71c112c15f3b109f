package transport

const (
	FrameOpen, FrameData, FramePing = frameOpen, frameData, framePing
	MaxHandshakes                   = maxHandshakes
	MaxUnknown                      = maxUnknown
)

// Frame encodes a frame for a hostile peer.
func Frame(kind frameKind, stream uint32, data []byte) []byte {
	return frame{kind, stream, data}.append(nil)
}
