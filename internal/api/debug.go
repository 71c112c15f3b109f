package api

// Profile names one of Go's profiles of a running node.
// Each has only call stacks and counts. None has the content of memory or of arguments, which could be a key.
type Profile string

// The profiles that "pacectl debug" collects.
const (
	GoroutineProfile Profile = "goroutine" // text
	HeapProfile      Profile = "heap"      // for "go tool pprof"
	CPUProfile       Profile = "cpu"       // for "go tool pprof"; takes a few seconds
)

// ProfileRequest is the request of GetProfile.
type ProfileRequest struct {
	Profile Profile `json:"profile"`
}

// DebugFile is a file for the archive of "pacectl debug".
type DebugFile struct {
	Content []byte `json:"content"`
}
