package main

import (
	"io"
	"os"

	"pace-node/internal/machine/host"
	"pace-node/platform/linux"
)

func newHost() host.Host { return linux.New() }

// output returns a standard stream unchanged. Only Windows needs a wrapper.
func output(f *os.File) io.Writer { return f }
