// Package source derives what all packages need from the source tree: its date, manual pages, completions
// and licenses.
package source

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// run runs a program in the source tree and returns its output. An empty goos means this machine's system.
func run(root, goos string, args ...string) ([]byte, error) {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = root, os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH=", "GOWORK=off")
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", strings.Join(args, " "), err)
	}
	return output, nil
}

// Git runs git and returns its trimmed output.
func Git(root string, args ...string) (string, error) {
	output, err := run(root, "", append([]string{"git"}, args...)...)
	return strings.TrimSpace(string(output)), err
}

// LinkerFlags returns the flags for a stripped, reproducible program that knows its version.
func LinkerFlags(version string) string {
	const pkg = "pace-node/internal/util/version"
	return "-s -w -buildid= -X " + pkg + ".Version=" + version
}

// Date returns SOURCE_DATE_EPOCH, or else the date of the last commit.
// Without git, as in a downloaded archive, it returns the date of go.mod.
func Date(root string) (date time.Time, err error) {
	text := os.Getenv("SOURCE_DATE_EPOCH")
	if text == "" {
		if text, err = Git(root, "log", "-1", "--format=%ct"); err != nil {
			return fileDate(filepath.Join(root, "go.mod"))
		}
	}
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return date, fmt.Errorf("invalid SOURCE_DATE_EPOCH %q; use Unix seconds", text)
	}
	return time.Unix(seconds, 0).UTC(), nil
}

func fileDate(path string) (time.Time, error) {
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime().Truncate(time.Second).UTC(), nil
}

// ManualPages returns the manual pages by file name.
func ManualPages(root string) (map[string][]byte, error) {
	return generate(root, "pacectl.1", "pace-node.8")
}

// Completions returns each shell's completions for pacectl by file name, such as pacectl.bash.
func Completions(root string) (map[string][]byte, error) {
	return generate(root, "pacectl.bash", "pacectl.fish", "pacectl.zsh")
}

// generate returns the named files as docs/man prints them.
func generate(root string, names ...string) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, name := range names {
		content, err := run(root, "", "go", "run", "-trimpath", "./docs/man", name)
		if err != nil {
			return nil, err
		}
		files[name] = content
	}
	return files, nil
}
