//go:build !windows

package main

import (
	"fmt"
	"os"
	"strings"

	"pace-node/internal/machine/statedir"
)

// commandLine joins the arguments, for testing on other systems.
func commandLine() string { return strings.Join(os.Args, " ") }

func report(text string) { fmt.Fprintln(os.Stderr, text) }

func currentRecord() statedir.Record { return statedir.Record{} }
