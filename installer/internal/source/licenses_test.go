package source

import (
	"bytes"
	"testing"
)

func TestLicensesCoverTheDependencies(t *testing.T) {
	for _, goos := range []string{"linux", "windows", "darwin"} {
		text, err := Licenses("../../..", goos)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"Go standard library", "hashicorp/raft v", "Mozilla Public", "Jason Miller"} {
			if !bytes.Contains(text, []byte(want)) {
				t.Errorf("%s: missing %q", goos, want)
			}
		}
	}
}

func TestMissingLicenseIsAnError(t *testing.T) {
	if _, err := readNotices(t.TempDir()); err == nil {
		t.Error("no error")
	}
}
