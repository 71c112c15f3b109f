package workdir

import (
	"cmp"
	"runtime"
	"slices"

	"pace-node/internal/system/processors"
	"pace-node/internal/util/async"
)

// batchSize is how many files one goroutine handles in a row. Neighbours mostly share a folder, and so its lock.
const batchSize = 64

// InBatches spreads the work for many small files over all processors, and returns the first error.
// first is the position of the batch in files.
func InBatches[File any](files []File, do func(first int, batch []File) error) error {
	if len(files) <= batchSize {
		return do(0, files)
	}
	defer processors.UseAll()()
	batches := slices.Collect(slices.Chunk(files, batchSize))
	failures := make([]error, len(batches))
	async.Parallel(batches, runtime.GOMAXPROCS(0), func(i int, batch []File) { failures[i] = do(i*batchSize, batch) })
	return cmp.Or(failures...)
}
