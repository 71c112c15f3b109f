package processors

import (
	"runtime"
	"testing"
)

// restoreAfter returns how many processors the test has without a limit.
func restoreAfter(t *testing.T) int {
	t.Cleanup(func() {
		isLimited = false
		runtime.SetDefaultGOMAXPROCS()
	})
	runtime.SetDefaultGOMAXPROCS()
	return runtime.GOMAXPROCS(0)
}

func wantProcessors(t *testing.T, want int) {
	t.Helper()
	if got := runtime.GOMAXPROCS(0); got != want {
		t.Fatalf("the process uses %d processors, want %d", got, want)
	}
}

func TestTheLimitReturnsAfterTheLastUser(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	all := restoreAfter(t)
	Limit()
	wantProcessors(t, 1)

	firstDone, secondDone := UseAll(), UseAll()
	firstDone()
	wantProcessors(t, all)
	secondDone()
	wantProcessors(t, 1)
}

func TestTheAdministratorsNumberStays(t *testing.T) {
	t.Setenv("GOMAXPROCS", "3")
	restoreAfter(t)
	runtime.GOMAXPROCS(3) // as at the start of a process
	Limit()
	done := UseAll()
	wantProcessors(t, 3)
	done()
	wantProcessors(t, 3)
}
