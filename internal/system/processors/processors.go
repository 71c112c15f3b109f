// Package processors keeps a node that has little to do on one processor, where Go's scheduler costs less.
package processors

import (
	"os"
	"runtime"
	"sync"
)

var (
	mu        sync.Mutex
	isLimited bool
	users     int // of UseAll
)

// Limit lets this process use one processor, except during UseAll. It does nothing if GOMAXPROCS is set.
func Limit() {
	mu.Lock()
	defer mu.Unlock()
	isLimited = os.Getenv("GOMAXPROCS") == ""
	if isLimited && users == 0 {
		runtime.GOMAXPROCS(1)
	}
}

// UseAll lifts the limit, until each caller has called its done once.
func UseAll() (done func()) {
	mu.Lock()
	defer mu.Unlock()
	if users++; isLimited && users == 1 {
		runtime.SetDefaultGOMAXPROCS()
	}

	return func() {
		mu.Lock()
		defer mu.Unlock()
		if users--; isLimited && users == 0 {
			runtime.GOMAXPROCS(1)
		}
	}
}
