package follow

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/test/baddisk"
)

func TestCacheIsSynced(t *testing.T) {
	dir := t.TempDir()
	install := func() error { return Install(dir, false, nil, []byte("state")) }

	if err := baddisk.Run(t, unix.SYS_FSYNC, install); !errors.Is(err, unix.EIO) {
		t.Errorf("the cache was saved without waiting for the disk: got error %v", err)
	}
	if err := install(); err != nil {
		t.Error(err)
	}
}
