//go:build unix

package secrets

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pace-node/internal/executor/trust"
	"pace-node/internal/executor/workdir"
	"pace-node/internal/files"
)

func TestDeleteAllReportsAFolderThatItCannotRead(t *testing.T) {
	for _, name := range []string{files.CopiesFolder("."), "1/" + workdir.ProvisionedDir} {
		home := trust.Home{Dir: t.TempDir()}
		if err := errors.Join(os.Mkdir(home.Dir+"/1", 0o700), os.WriteFile(home.Dir+"/file", nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if err := DeleteAll(home); err != nil { // control
			t.Errorf("without %s: %v", name, err)
		}

		folder := filepath.Join(home.Dir, name)
		if err := os.Symlink(folder, folder); err != nil { // Not even root can read a link to itself.
			t.Fatal(err)
		}
		if DeleteAll(home) == nil {
			t.Errorf("%s is unreadable, but its secrets count as deleted", name)
		}
	}
}
