package statedir

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/system/durable"
)

func TestWriteWaitsForAVirusScanner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "state.json")
		must(t, os.WriteFile(path, []byte("old"), fileMode))
		scanner, err := os.Open(path)
		must(t, err)
		if durable.WriteFileAtomic(path, []byte("new"), fileMode, nil) == nil {
			t.Fatal("a file that stays open was replaced")
		}

		time.AfterFunc(3*time.Second, func() { scanner.Close() })
		must(t, durable.WriteFileAtomic(path, []byte("new"), fileMode, nil))
	})
}
