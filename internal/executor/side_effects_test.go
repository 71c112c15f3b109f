package executor_test

import (
	"slices"
	"testing"

	"pace-node/internal/executor"
)

func TestPathsInSeveralStepsAreCountedOnce(t *testing.T) {
	paths := append(slices.Repeat([]string{"/etc/nginx/sites-available/shop.example.org"}, 80), "/a", "/b")
	want := executor.AppendPaths("", paths)
	for i := range len(paths) + 1 {
		if got := executor.AppendPaths(executor.AppendPaths("", paths[:i]), paths[i:]); got != want {
			t.Fatalf("with %d paths in the first step: got %q, want %q", i, got, want)
		}
	}
}
