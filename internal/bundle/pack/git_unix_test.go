//go:build unix

package pack_test

import (
	"fmt"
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
