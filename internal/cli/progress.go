package cli

import (
	"time"

	"pace-node/internal/cli/ui"
	"pace-node/internal/rollout/upload"
)

// uploadProgress returns a function that says every few seconds how much is left.
func uploadProgress(out *ui.Console) func(left int64) {
	report := pushProgress(out)
	return func(left int64) { report(upload.Progress{Left: left}) }
}

// pushProgress is uploadProgress for a bundle, whose large files the voters must copy too.
func pushProgress(out *ui.Console) func(upload.Progress) {
	say := everyFewSeconds(out)
	return func(progress upload.Progress) {
		if progress.Uncopied > 0 {
			say("uploaded, waiting for the other voters to copy %.1f MB", megabytes(progress.Uncopied))
		} else {
			say("uploading, %.1f MB left", megabytes(progress.Left))
		}
	}
}

// everyFewSeconds returns a function that prints a line of progress, unless the last one is recent.
// It prints nothing in the first seconds, and less often in a step that has taken long, to keep a pipeline's log short.
func everyFewSeconds(out *ui.Console) func(format string, args ...any) {
	const shortestInterval, longestInterval = 3 * time.Second, 30 * time.Second

	began := time.Now()
	last := began
	return func(format string, args ...any) {
		interval := min(max(time.Since(began)/10, shortestInterval), longestInterval)
		if time.Since(last) >= interval {
			last = time.Now()
			out.Progress(format, args...)
		}
	}
}

func megabytes(bytes int64) float64 { return float64(bytes) / 1e6 }
