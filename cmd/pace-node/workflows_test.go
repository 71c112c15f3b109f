//go:build unix && nightly

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

// TestWorkflows checks when push asks, for each way to work with a folder. Each workflow gets a fleet of its own.
func TestWorkflows(t *testing.T) {
	all, err := txtar.ParseFile(filepath.Join("testdata", "workflows.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	var workflows, shared []txtar.File
	for _, file := range all.Files {
		if strings.HasPrefix(file.Name, "workflow/") {
			workflows = append(workflows, file)
		} else {
			shared = append(shared, file)
		}
	}

	folder := t.TempDir()
	var scripts []string
	for _, workflow := range workflows {
		script := txtar.Archive{Comment: []byte(string(all.Comment) + string(workflow.Data)), Files: shared}
		path := filepath.Join(folder, filepath.Base(workflow.Name)+".txtar")
		if err := os.WriteFile(path, txtar.Format(&script), 0o600); err != nil {
			t.Fatal(err)
		}
		scripts = append(scripts, path)
	}
	runScripts(t, scripts)
}
