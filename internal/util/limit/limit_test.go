package limit

import (
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{First: 100, Max: 1000, Jitter: 0.5}
	for failures, want := range map[int][2]time.Duration{1: {50, 150}, 3: {200, 600}, 999: {500, 1000}} {
		if got := [2]time.Duration{b.Jittered(failures, 0), b.Jittered(failures, 1)}; got != want {
			t.Errorf("after %d failures: %v, want %v", failures, got, want)
		}
	}
}

func TestBucket(t *testing.T) {
	var b Bucket
	for _, step := range []struct{ ms, want int64 }{{0, 3}, {999, 0}, {1000, 1}, {3500, 2}, {0, 0}, {99999, 3}} {
		var got int64
		for b.Take(time.UnixMilli(step.ms), Rate{Burst: 3, Every: time.Second}) {
			got++
		}
		if got != step.want {
			t.Errorf("at %d ms: %d tokens, want %d", step.ms, got, step.want)
		}
	}
}

func TestLogCountsRepeatsAndBoundsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := NewLog(slog.New(slog.NewTextHandler(&out, nil)))
		for i := range 3000 {
			log.Warn(strconv.Itoa(i%1000), "refused")
		}
		time.Sleep(logInterval)
		log.Warn("0", "refused")
		if got := out.String(); strings.Count(got, "\n") != maxLogKeys+2 || !strings.HasSuffix(got, "count=3\n") {
			t.Error(got)
		}
	})
}
