//go:build unix

package pack_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pace-node/internal/bundle/pack"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

func TestHugeRulesForGitAreRefused(t *testing.T) {
	for _, name := range []string{".gitignore", "site/.gitattributes", "site/etc/.gitignore", ".git/info/exclude"} {
		top := bundletest.Folder(t, files{"site/apply": "#!/bin/sh\n", "site/etc/motd": ""})
		shell(t, top, "git init -q; mkdir -p .git/info; : >"+name)
		_, err := pack.Folder(filepath.Join(top, "site"), pack.Filter{})
		check(t, err)

		check(t, os.Truncate(filepath.Join(top, name), 17<<20))
		_, err = pack.Folder(filepath.Join(top, "site"), pack.Filter{})
		if err == nil || !strings.Contains(err.Error(), filepath.Base(name)) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// To tell the line endings, git reads each tracked file into memory.
func TestGitIsAskedForLineEndingsOnlyIfAFileHasCRLF(t *testing.T) {
	folder := bundletest.Folder(t, files{"apply": "#!/bin/sh\n", "motd": "hello\n"})
	shell(t, folder, "git init -q; git add .")
	git, err := exec.LookPath("git")
	check(t, err)
	spy := t.TempDir()
	script := "#!/bin/sh\ncase $* in *--eol*) : >'" + spy + "/asked'; esac\nexec '" + git + "' \"$@\"\n"
	check(t, os.WriteFile(filepath.Join(spy, "git"), []byte(script), 0o755))
	t.Setenv("PATH", spy+":"+os.Getenv("PATH"))

	for _, text := range []string{"hello\n", "hello\r\n"} {
		check(t, os.WriteFile(filepath.Join(folder, "motd"), []byte(text), 0o644))
		_, _ = pack.Folder(folder, pack.Filter{}) // Other tests check the result.
		_, err := os.Stat(filepath.Join(spy, "asked"))
		equal(t, err == nil, strings.Contains(text, "\r"))
	}
}

func TestPackingEndsWhenTheArchiveIsFull(t *testing.T) {
	folder := bundletest.Folder(t, files{
		"apply.ps1": "", "blob.psm1": bundletest.Random(1, signed.MaxArchive+2<<20), "video": video,
	})
	readsOn := func(int64) { t.Fatal("it has read a file after the one that fills the archive") }
	_, err := pack.ForOperator(context.Background(), folder, pack.Filter{}, pack.Operator{Progress: readsOn})
	if err == nil || !strings.Contains(err.Error(), "blob.psm1") {
		t.Errorf("got %v", err)
	}
}

func TestALoopOfLinksIsNoMissingFile(t *testing.T) {
	folder := bundletest.Folder(t, files{"pace.yaml": "files: [{from: motd, to: /etc/motd}]\n"})
	shell(t, folder, "ln -s greeting motd; ln -s motd greeting")
	_, err := pack.Folder(folder, pack.Filter{})
	if err == nil || !strings.Contains(err.Error(), "greeting") || !strings.Contains(err.Error(), "40 links") {
		t.Errorf("got %v", err)
	}
}

func TestAHugeTemplateIsRefusedOnlyIfListed(t *testing.T) {
	for from, isListed := range map[string]bool{"etc/a.tmpl": true, "./etc/": true, "et": false} {
		folder := bundletest.Folder(t, files{
			"pace.yaml": "files: [{from: " + from + ", to: /etc/app}]\n", "etc/a.tmpl": "", "et": "", "video": video,
		})
		check(t, os.Truncate(filepath.Join(folder, "etc/a.tmpl"), 5<<20))

		hasRead := false
		reads := func(int64) { hasRead = true }
		_, err := pack.ForOperator(context.Background(), folder, pack.Filter{}, pack.Operator{Progress: reads})
		equal(t, err != nil && strings.Contains(err.Error(), "etc/a.tmpl"), isListed)
		equal(t, hasRead, !isListed)
	}
}
