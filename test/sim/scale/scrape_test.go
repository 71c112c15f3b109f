//go:build unix

package scale

import (
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// BenchmarkScrape compares what a scrape of /metrics and "pacectl status" cost the leader of 10,000 machines.
// A scrape uses several threads, so the whole process counts. The learners are offline, so that it does little else.
func BenchmarkScrape(b *testing.B) {
	v := startVoter(b, 9999, "auto")
	v.push()
	requests := v.pacectl("status").requests

	var status, scrape time.Duration
	for b.Loop() {
		began := processTime(b)
		for _, request := range requests {
			_, err := v.API().AsAdmin(b.Context(), request)
			check(b, err)
		}
		between := processTime(b)
		v.Metrics().Handler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/metrics", nil))

		status += between - began
		scrape += processTime(b) - between
	}
	b.ReportMetric(float64(scrape)/float64(status), "scrape/status")
}

func processTime(tb testing.TB) time.Duration {
	var now unix.Timespec
	check(tb, unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &now))
	return time.Duration(now.Nano())
}
