package checkout

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/util/redact"
)

// tree has the content of files by their names. The content of a link starts with linkTo.
type tree = map[string]string

const linkTo = "-> "

var noSecrets = redact.NewFinder(redact.Fingerprints{})

type site struct {
	Folder
	t        *testing.T
	attempts int64
}

func newSite(t *testing.T) *site {
	dir := t.TempDir()
	large := largefiles.Open(largefiles.Config{Dir: dir})
	return &site{Folder: Folder{Dir: dir, LargeFiles: large, Flush: func() error { return nil }}, t: t}
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// put writes files in place, as a service does.
func (s *site) put(folder string, files tree) {
	s.t.Helper()
	for name, content := range files {
		path := filepath.Join(folder, name)
		s.must(os.MkdirAll(filepath.Dir(path), 0o755))
		if target, isLink := strings.CutPrefix(content, linkTo); isLink {
			s.must(os.Symlink(target, path))
		} else {
			s.must(os.WriteFile(path, []byte(content), 0o644))
		}
	}
}

// unpackOld returns an attempt of an earlier version.
func (s *site) unpackOld(files tree) Bundle {
	s.t.Helper()
	s.attempts++
	s.put(s.ownCopy(s.attempts), files)
	return Bundle{Attempt: s.attempts, Content: "content-" + strconv.FormatInt(s.attempts, 10)}
}

func (s *site) unpack(files tree) Bundle {
	s.t.Helper()
	b := s.unpackOld(files)
	s.must(s.WriteList(b.Attempt, nil))
	return b
}

func (s *site) swap(files tree) Bundle {
	s.t.Helper()
	b := s.unpack(files)
	s.must(s.Swap(s.t.Context(), b))
	return b
}

func (s *site) path(name string) string { return filepath.Join(s.Path(), name) }

func (s *site) holds(want tree) {
	s.t.Helper()
	s.holdsIn(s.Path(), want)
}

func (s *site) holdsIn(folder string, want tree) {
	s.t.Helper()
	got := tree{}
	s.must(filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name := filepath.ToSlash(path[len(folder)+1:])
		if d.Type() == fs.ModeSymlink {
			target, err := os.Readlink(path)
			got[name] = linkTo + target
			return err
		}
		content, err := os.ReadFile(path)
		got[name] = string(content)
		return err
	}))
	if !maps.Equal(got, want) {
		s.t.Fatalf("%s holds %.40q, want %.40q", folder, got, want)
	}
	if filepath.Base(s.Path()) != workdir.FilesDir {
		s.t.Fatalf("the folder is %s, so Docker Compose would use other volumes", s.Path())
	}
}
