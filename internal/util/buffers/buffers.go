// Package buffers reuses the memory for the parts of a download. Otherwise each byte would be allocated, cleared and
// collected at both ends.
package buffers

import "sync"

const (
	// Only the sizes in this range get reused memory. The largest is a whole part with its encoding.
	smallest, largest = 32 << 10, 257 << 10
	// capacity has spare bytes, so that a buffer is still useful after a caller has cut a header off its start.
	capacity = largest + 7<<10
)

var pool sync.Pool // of *[]byte

// Get returns size bytes with any content. The caller must overwrite all of them.
func Get(size int) []byte {
	if size < smallest || size > largest {
		return make([]byte, size)
	}
	if buffer, found := pool.Get().(*[]byte); found {
		return (*buffer)[:size]
	}
	return make([]byte, size, capacity)
}

// Put offers the memory of b for reuse, up to its capacity. Nobody may use it afterwards.
func Put(b []byte) {
	if cap(b) >= largest && cap(b) <= capacity {
		pool.Put(&b)
	}
}
