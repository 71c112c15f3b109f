package node

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"pace-node/internal/util/async"
)

const (
	// gcPercent is GOGC for an idle node. It allocates little, so collecting early saves memory at almost no cost.
	gcPercent = 40
	// saveMemoryAfter is how long after the start, or after the node was last busy, gcPercent is set.
	// Both leave garbage, and one collection at that time removes it.
	saveMemoryAfter = 4 * time.Second

	// A node is busy if two collections are less than busyGap apart. It may then gather about busyGarbage bytes between
	// two collections. With gcPercent alone, a download would cause a collection for almost each piece.
	busyGap     = 250 * time.Millisecond
	busyGarbage = 12 << 20
)

// workBegins says that a bundle is about to arrive. The collector belongs to the process, and so does this signal.
var workBegins = make(async.Signal, 1)

// paceCollector sets GOGC until ctx ends. At the start, Go's default applies.
func paceCollector(ctx context.Context) {
	async.Sleep(ctx, saveMemoryAfter)
	idle := time.NewTimer(0)
	isBusy := false
	var previous time.Time

	for collected := nextCollection(); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-idle.C:
			isBusy = false
			debug.SetGCPercent(gcPercent)
			debug.FreeOSMemory()
		case <-workBegins: // Even a small push would otherwise cause two collections, before the node counts as busy.
			isBusy = true
			idle.Reset(saveMemoryAfter)
			debug.SetGCPercent(busyPercent())
		case <-collected:
			percent := busyPercent()
			if time.Since(previous) < busyGap && percent > gcPercent { // A large heap has enough room already.
				isBusy = true
				idle.Reset(saveMemoryAfter)
			}
			if isBusy {
				debug.SetGCPercent(percent)
			}
			previous = time.Now()
			collected = nextCollection()
		}
	}
}

// nextCollection returns a signal that is sent after the next collection.
func nextCollection() async.Signal {
	collected := make(async.Signal, 1)
	runtime.AddCleanup(new(*byte), async.Signal.Send, collected) // Go may never free a tiny object without a pointer.
	return collected
}

// busyPercent returns the GOGC that leaves room for busyGarbage. It is at least gcPercent.
func busyPercent() int {
	const minHeap = 4 << 20 // Go treats a smaller heap as if it had this size.
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return max(int(100*busyGarbage/max(live[0].Value.Uint64(), minHeap)), gcPercent)
}
