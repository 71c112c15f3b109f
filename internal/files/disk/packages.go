package disk

// This file finds out whether a file is exactly as an installed package has brought it.

import (
	"bufio"
	"context"
	"crypto/md5"
	"encoding/hex"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"pace-node/internal/files/ledger"
	"pace-node/internal/system/process"
)

// rpmTimeout limits the wait for rpm's database, which an upgrade may have locked.
const rpmTimeout = time.Minute

// Packages has some of the files that dpkg and rpm have installed, by their names without the folder.
type Packages map[string][]packagedFile

type packagedFile struct {
	folder string
	digest string // MD5 or SHA-256, in hex
}

// ReadPackages returns what the machine's packages have at these paths. What it cannot read counts as not packaged.
func (t Tree) ReadPackages(ctx context.Context, paths []string) Packages {
	packages := Packages{}
	for _, path := range paths {
		packages[filepath.Base(path)] = nil
	}

	lists, _ := filepath.Glob(t.Locate("/var/lib/dpkg/info") + "/*.md5sums")
	for _, list := range lists {
		packages.addFile(list, cutDigestFirst)
	}
	packages.addFile(t.Locate("/var/lib/dpkg/status"), cutConffile)

	for _, database := range []string{"/usr/lib/sysimage/rpm", "/var/lib/rpm"} {
		if content, _ := os.ReadDir(t.Locate(database)); len(content) > 0 {
			packages.addRPM(ctx, t.Locate(database))
			break
		}
	}
	return packages
}

// lineFormat finds a path and its digest in a line. The path is "" for any other line.
type lineFormat func(line string) (path, digest string)

func cutDigestFirst(line string) (path, digest string) {
	digest, path, _ = strings.Cut(line, "  ")
	return path, digest
}

// cutConffile reads a line like " /etc/ssh/ssh_config 8a5bddc8…". dpkg lists configuration files only there.
func cutConffile(line string) (path, digest string) {
	line, isIndented := strings.CutPrefix(line, " /")
	if end := strings.LastIndexByte(line, ' '); isIndented && end > 0 {
		return line[:end], line[end+1:]
	}
	return "", ""
}

func (p Packages) addFile(list string, cut lineFormat) {
	if file, err := os.Open(list); err == nil {
		defer file.Close()
		p.add(file, cut)
	}
}

func (p Packages) addRPM(ctx context.Context, database string) {
	ctx, cancel := context.WithTimeout(ctx, rpmTimeout)
	defer cancel()
	rpm := exec.CommandContext(ctx, process.Find("rpm"), "--dbpath", database, "--query", "--all",
		"--queryformat", `[%{FILEDIGESTS}  %{FILENAMES}\n]`)
	rpm.WaitDelay = time.Second

	if list, err := rpm.StdoutPipe(); err == nil && rpm.Start() == nil {
		p.add(list, cutDigestFirst)
		_ = rpm.Wait() // What it has printed is true anyway.
	}
}

// add keeps only the names that p has, because a machine may have half a million packaged files.
func (p Packages) add(list io.Reader, cut lineFormat) {
	const longestLine = 1 << 20
	lines := bufio.NewScanner(list)
	lines.Buffer(nil, longestLine)
	for lines.Scan() {
		path, digest := cut(lines.Text())
		folder, name := filepath.Split(path)
		if files, isWanted := p[name]; isWanted && digest != "" {
			p[name] = append(files, packagedFile{folder: filepath.Join("/", folder), digest: digest})
		}
	}
}

// IsPackaged reports whether one of the packages has this content at path. Look must have found it there.
func (t Tree) IsPackaged(ctx context.Context, packages Packages, path string, content ledger.Content) bool {
	folder, _ := os.Stat(t.Locate(filepath.Dir(path)))
	for _, file := range packages[filepath.Base(path)] {
		// A package may say /lib for /usr/lib.
		if other, _ := os.Stat(t.Locate(file.folder)); !os.SameFile(folder, other) {
			continue
		}
		if file.digest == content.SHA256 {
			return true
		}
		if sum := md5.New(); t.Read(ctx, path, content, sum) == nil && hex.EncodeToString(sum.Sum(nil)) == file.digest {
			return true
		}
	}
	return false
}
