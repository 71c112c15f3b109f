//go:build !windows

package main

import (
	"fmt"
	"os"
	"strings"
)

// commandLine joins the arguments, for testing on other systems.
func commandLine() string { return strings.Join(os.Args, " ") }

func report(text string) { fmt.Fprintln(os.Stderr, text) }
