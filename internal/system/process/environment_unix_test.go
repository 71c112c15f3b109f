//go:build unix

package process

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestPathHasLocalProgramsUnlessOthersCanAddSome(t *testing.T) {
	defer func(folder string) { localPrograms = folder }(localPrograms)
	localPrograms = t.TempDir()

	for mode, isSafe := range map[os.FileMode]bool{0o755: true, 0o775: false} {
		if err := os.Chmod(localPrograms, mode); err != nil {
			t.Fatal(err)
		}
		if path := searchPath(); slices.Contains(path, localPrograms) != isSafe {
			t.Errorf("with mode %o, got %q", mode, path)
		}
	}
}

func TestPathHasMissingLocalProgramsUnlessOthersCanCreateTheFolder(t *testing.T) {
	defer func(folder string) { localPrograms = folder }(localPrograms)
	parent := t.TempDir()
	localPrograms = parent + "/bin"

	for mode, isSafe := range map[os.FileMode]bool{0o755: true, 0o775: false, os.ModeSticky | 0o777: false} {
		if err := os.Chmod(parent, mode); err != nil {
			t.Fatal(err)
		}
		if path := searchPath(); slices.Contains(path, localPrograms) != isSafe {
			t.Errorf("with mode %v, got %q", mode, path)
		}
	}
}

func TestPathHasTheFoldersOfALogin(t *testing.T) {
	linux, mac, shared, etc := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	variables, paths := loginVariables, macPathFiles
	defer func() { loginVariables, macPathFiles = variables, paths }()
	loginVariables, macPathFiles = filepath.Join(etc, "environment"), filepath.Join(etc, "*.paths")

	for folder, mode := range map[string]os.FileMode{linux: 0o755, mac: 0o755, shared: 0o777} {
		if err := os.Chmod(folder, mode); err != nil {
			t.Fatal(err)
		}
	}

	// Whoever can write to shared can swap these for other folders.
	inShared, linkInShared := filepath.Join(shared, "bin"), filepath.Join(shared, "link")
	linkToShared := filepath.Join(etc, "link")
	err := errors.Join(os.Mkdir(inShared, 0o755), os.Symlink(mac, linkInShared), os.Symlink(inShared, linkToShared))
	if err != nil {
		t.Fatal(err)
	}

	for name, content := range map[string]string{
		"environment": `PATH="` + linux + ":.:" + shared + `"`,
		"go.paths":    strings.Join([]string{mac, shared, inShared, linkInShared, linkToShared}, "\n"),
	} {
		if err := os.WriteFile(filepath.Join(etc, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	t.Setenv("PATH", "/bin")
	path := searchPath()
	if path[0] != "/bin" || !slices.Equal(path[len(path)-2:], []string{linux, mac}) {
		t.Errorf("got %q", path)
	}
	if slices.Contains(path, shared) || slices.Contains(path, ".") {
		t.Errorf("another user can add programs to %q", path)
	}
}

// The owner of a link in /tmp can point it elsewhere at any time.
func TestPathLacksTheLinksOfStrangers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to give a link to another user")
	}
	tmp, bin := t.TempDir(), t.TempDir()
	own, strangers, chain := filepath.Join(tmp, "own"), filepath.Join(tmp, "strangers"), filepath.Join(tmp, "chain")
	err := errors.Join(os.Chmod(tmp, 0o777|os.ModeSticky), os.Chmod(bin, 0o755), os.Mkdir(bin+"/sub", 0o755),
		os.Symlink(bin, own), os.Symlink(bin, strangers), os.Lchown(strangers, 12345, 12345),
		os.Symlink("strangers", chain))
	if err != nil {
		t.Fatal(err)
	}

	variables := loginVariables
	defer func() { loginVariables = variables }()
	loginVariables = filepath.Join(bin, "environment")
	unsafe := []string{strangers, strangers + "/sub", chain, tmp}
	if err := os.WriteFile(loginVariables, []byte("PATH="+own+":"+strings.Join(unsafe, ":")), 0o600); err != nil {
		t.Fatal(err)
	}

	path := searchPath()
	isUnsafe := func(folder string) bool { return slices.Contains(unsafe, folder) }
	if !slices.Contains(path, own) || slices.ContainsFunc(path, isUnsafe) {
		t.Errorf("got %q", path)
	}
}
