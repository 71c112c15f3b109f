package disk

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/windows"

	"pace-node/internal/files/ledger"
)

const localService = "S-1-5-19"

func TestGroupGetsOnlyTheRightToRead(t *testing.T) {
	if !windows.GetCurrentProcessToken().IsElevated() {
		t.Fatal("run this test as an administrator")
	}
	access, exists := ReadableBy(localService)
	if want := "O:BAD:P(A;;FA;;;SY)(A;;FA;;;BA)(A;;FR;;;LS)"; !exists || !sameACL(access.ACL, want) {
		t.Errorf("the list is %q, want %q", access.ACL, want)
	}
	if access, _ := ReadableBy(""); access != Private() || access.ACL != "" {
		t.Errorf("without a group, the access is %+v", access)
	}
}

func TestReadersOfAWrittenFileAreRecognized(t *testing.T) {
	if windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil {
		t.Skip("Wine stores no owners and no access lists")
	}
	tree := Tree{Allows: func(string) error { return nil }, Failpoint: func(string) {}}
	path := filepath.Join(t.TempDir(), "file")
	shared, _ := ReadableBy(localService)
	empty, _ := copyFile(t.Context(), io.Discard, strings.NewReader(""))

	for written, other := range map[ledger.Access]ledger.Access{shared: Private(), Private(): shared} {
		if _, err := tree.WriteSecret(t.Context(), path, strings.NewReader(""), empty, written); err != nil {
			t.Fatal(err)
		}
		found, err := tree.Look(t.Context(), path, ledger.Seen{}, 0)
		if err != nil || !SameReaders(found.Access, written) || SameReaders(found.Access, other) {
			t.Errorf("wrote %+v, and found %+v: %v", written, found.Access, err)
		}
	}
}
