//go:build !linux

package power

// Only on Linux does the flush of a volume stand in for the flushes of single files.

func holds(_, _ string) bool       { return false }
func flushIsLikeFsync(string) bool { return false }
