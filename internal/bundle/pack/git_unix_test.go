//go:build unix

package pack_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"pace-node/internal/bundle/pack"
	"pace-node/test/bundletest"
)

func TestABrokenSubmoduleIsNamed(t *testing.T) {
	folder := bundletest.Folder(t, files{"apply": "#!/bin/sh\n", "roles/code": ""})
	shell(t, folder, `(cd roles; git init -q; git add .; git commit -qm a)
		git init -q; git add . 2>/dev/null; git commit -qm a; rm -rf roles/.git/objects/??`)

	if _, err := pack.Folder(folder, pack.Filter{}); !strings.Contains(fmt.Sprint(err), "roles: ") {
		t.Errorf("got %v", err)
	}
}

// Reading can take minutes, and a process that is killed meanwhile deletes nothing.
func TestNoTemporaryFolderIsKeptWhileFilesAreRead(t *testing.T) {
	folder := bundletest.Folder(t, files{"apply": "#!/bin/sh\n", ".gitignore": "*.log\n", "video": video})
	shell(t, folder, "git version")
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)

	left := -1
	count := func(int64) {
		found, _ := os.ReadDir(temporary)
		left = len(found)
	}
	_, err := pack.ForOperator(context.Background(), folder, pack.Filter{}, pack.Operator{Progress: count})
	check(t, err)
	equal(t, left, 0)
}
