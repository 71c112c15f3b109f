package async

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestUntilNextDoesNotDrift(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		for _, step := range []struct{ work, want time.Duration }{{0, 10}, {3, 20}, {25, 50}} {
			time.Sleep(step.work)
			time.Sleep(UntilNext(start, 10))
			if got := time.Since(start); got != step.want {
				t.Errorf("woke after %v, want %v", got, step.want)
			}
		}
	})
}
