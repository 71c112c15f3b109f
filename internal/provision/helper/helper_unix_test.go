//go:build unix

package helper

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/system/process"
)

func TestHelperTimeout(t *testing.T) {
	slow := Helper{Runner: process.Run, argv: []string{"sleep", "600"}, timeout: time.Millisecond}
	_, err := slow.Run(t.Context(), nil)
	if reasonOf(err) != reasonTimeout {
		t.Errorf("got %v", err)
	}
}

func TestLocateRefusesAScriptThatCannotStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "helper")
	for script, starts := range map[string]bool{
		"#!/bin/sh\n": true, "#! /bin/sh\t-e\n": true, "\x7fELF\x00": true,
		"#!/missing/ruby\n": false, "echo {}\n": false, "": false,
	} {
		if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := Locate(path); (err == nil) != starts {
			t.Errorf("%q: %v", script, err)
		}
	}
}
