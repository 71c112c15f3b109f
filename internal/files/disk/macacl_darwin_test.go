package disk_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"pace-node/internal/files/ledger"
)

func TestSecretInheritsNoReaderOnMacOS(t *testing.T) {
	const secret = "swordfish"
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(secret)))
	content := ledger.Content{Kind: ledger.File, SHA256: digest, Size: int64(len(secret))}
	access := ledger.Access{UID: os.Geteuid(), GID: os.Getegid(), Mode: 0o600}

	for entry, isPlaced := range map[string]bool{
		"everyone allow read,file_inherit":        false,
		"everyone allow list":                     true,
		"everyone deny writeextattr,file_inherit": true,
	} {
		m := newMachine(t)
		check(t, exec.Command("/bin/chmod", "+a", entry, m.Root+"/etc").Run())

		_, err := m.WriteSecret(t.Context(), "/etc/a", strings.NewReader(secret), content, access)
		if _, missing := os.Lstat(m.Root + "/etc/a"); (err == nil) != isPlaced || (missing == nil) != isPlaced {
			t.Errorf("%s: writing gives %v, and looking %v", entry, err, missing)
		}
	}
}
