package durable

import "golang.org/x/sys/unix"

// blockSize returns the unit of the counts of blocks.
// On Linux, Bsize is only the best size for a transfer. It can be far larger, as on virtiofs.
func blockSize(stat *unix.Statfs_t) uint64 { return uint64(stat.Frsize) }
