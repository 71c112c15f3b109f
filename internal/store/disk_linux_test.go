package store

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/internal/format/signed"
	"pace-node/test/baddisk"
)

func TestTransferThatFillsTheDiskFreesItAgain(t *testing.T) {
	b := newBundle(1, 3)
	voter := newVoter(t)
	check(t, voter.upload(b, 2))

	put := func() error { return voter.Put(b.Bundle, b.pieces()[2], contentOf(3)) }
	if baddisk.Fail(t, unix.ENOSPC, []uint32{unix.SYS_FSYNC}, put) == nil {
		t.Fatal("the voter has not synced the piece")
	}
	if stored := voter.measure().bytes; stored != 0 {
		t.Errorf("%d bytes are still there", stored)
	}
}

func TestOnlyAnIOErrorIsDamageToASecret(t *testing.T) {
	secret := []byte("right")
	for failure, isDamage := range map[unix.Errno]bool{unix.EIO: true, unix.EMFILE: false} {
		private := openPrivate(t, t.TempDir(), nil)
		check(t, private.Put(secret))
		err := baddisk.Fail(t, failure, []uint32{unix.SYS_OPENAT}, func() error {
			_, err := private.Read(Digest(secret))
			return err
		})
		if err == nil || private.isConfirmed(Digest(secret)) == isDamage {
			t.Errorf("%v: got the error %v, and the wrong verdict", failure, err)
		}
	}
}

// A damaged file system may give a file any size.
func TestHugePieceIsDamageAndIsNotLoaded(t *testing.T) {
	voter := newVoter(t)
	learner := newLearner(t, voter)
	file := randomBytes(1, 1000)
	download(t, voter, learner, file)

	check(t, os.Truncate(learner.path(signed.PieceOf(file)), 1<<40))
	download(t, voter, learner, file)
}
