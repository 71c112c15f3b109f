package helper

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"pace-node/internal/system/process"
)

func TestLocateMakesPathsAbsolute(t *testing.T) {
	t.Chdir(t.TempDir())
	create := func(name string) string {
		if err := os.WriteFile(name, []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		path, _ := filepath.Abs(name)
		return path
	}
	helper, python := create("my helper.cmd"), create("python.exe")

	for name, c := range map[string]struct {
		typed string
		want  []string // nil if the helper is refused
	}{
		"space":           {helper, []string{helper}},
		"relative":        {"./my helper.cmd", []string{helper}},
		"arguments":       {`my helper.cmd a "b c"`, []string{helper, "a", "b c"}},
		"script":          {`python.exe "my helper.cmd"`, []string{python, helper}},
		"module":          {"python.exe -m helper", []string{python, "-m", "helper"}},
		"misspelt":        {"./my helpr.cmd", nil},
		"misspelt script": {"python.exe helpr.py", nil},
		"options":         {`python.exe -X utf8 "my helper.cmd"`, []string{python, "-X", "utf8", helper}},
		"misspelt later":  {"python.exe -u helpr.py", nil},
		"folder":          {filepath.Dir(helper), nil},
	} {
		t.Run(name, func(t *testing.T) {
			located, err := Locate(c.typed)
			got, _ := process.Split(located.Command, onWindows)
			if !slices.Equal(got, c.want) || (err == nil) != (c.want != nil) {
				t.Errorf("got %q, want %q: %v", got, c.want, err)
			}
		})
	}
}
