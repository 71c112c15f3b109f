package durable

import "golang.org/x/sys/unix"

// blockSize returns the unit of the counts of blocks.
func blockSize(stat *unix.Statfs_t) uint64 { return uint64(stat.Bsize) }
