//go:build linux

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"pace-node/test/lab"
)

// checkout is one version of the source code, with its built binary. Nothing is written into it.
type checkout struct{ dir, commit string }

// openCheckouts ignores empty names.
func openCheckouts(dirs ...string) (checkouts []*checkout, err error) {
	for _, dir := range dirs {
		if dir == "" {
			continue
		}
		c := &checkout{}
		if c.dir, err = filepath.Abs(dir); err != nil {
			return nil, err
		}
		// The figures of an older binary would be shown under the checkout's commit.
		if exec.Command("make", "--question", "-C", c.dir, "build/pace-node").Run() != nil {
			return nil, fmt.Errorf("%s is missing or out of date; run: make -C %s build/pace-node", c.binary(), dir)
		}
		commit, _ := exec.Command("git", "-C", dir, "rev-parse", "--short", "HEAD").Output()
		c.commit = strings.TrimSpace(string(commit))
		checkouts = append(checkouts, c)
	}
	return checkouts, nil
}

func (c *checkout) binary() string { return c.dir + "/build/pace-node" }

func (c *checkout) has(path string) bool {
	_, err := os.Stat(filepath.Join(c.dir, path))
	return err == nil
}

// overlay maps source files to their replacements, for go build.
type overlay map[string]string

// patch adds a changed copy of a source file to the overlay.
func (r *run) patch(files overlay, name, from, to string) {
	path := filepath.Join(r.dir, name)
	source, err := os.ReadFile(cmp.Or(files[path], path))
	lab.Check(r, err)
	lab.Contains(r, string(source), from)
	files[path] = lab.WriteFile(r, lab.TempDir(r)+"/patched.go", strings.Replace(string(source), from, to, 1))
}

// compile runs a go command in the checkout, and returns the program that it wrote.
func (r *run) compile(files overlay, pkg string, command ...string) string {
	dir := lab.TempDir(r)
	config, err := json.Marshal(map[string]overlay{"Replace": files})
	lab.Check(r, err)

	cmd := exec.Command("go", append(command, "-trimpath", "-ldflags=-s -w", "-o", dir+"/program",
		"-overlay", lab.WriteFile(r, dir+"/overlay.json", string(config)), pkg)...)
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		r.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return dir + "/program"
}

func (r *run) compileCrowd() string {
	const pkg = "./test/figures/crowd"
	files := overlay{}
	if !r.has(pkg) {
		files[filepath.Join(r.dir, pkg, "main.go")] = lab.Source("test/figures/testdata/crowd.txt")
	}
	return r.compile(files, pkg, "build")
}

// compileBenchmark builds BenchmarkLearners.
func (r *run) compileBenchmark() string {
	pkg, files := "./test/sim/scale", overlay{}
	if !r.has(pkg) {
		// Old checkouts have it elsewhere, with other sizes, and allow too few members.
		pkg = "./internal/node"
		r.patch(files, pkg+"/scale_unix_test.go", "100, 300, 1000,", "1000, 5000,")
		r.patch(files, "internal/fleet/doc.go", "MaxMembers = 5000", "MaxMembers = 10001")
	}
	return r.compile(files, pkg, "test", "-c", "-vet=off")
}
