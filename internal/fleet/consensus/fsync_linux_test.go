package consensus

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"pace-node/test/baddisk"
)

func TestEntriesAndVotesAreSynced(t *testing.T) {
	q := newTestFleet(t)
	// Without a leader, raft itself writes nothing.
	store := q.start("n-b", promoting, func(cfg *Config) { cfg.NoSync = false }).store

	for name, write := range map[string]func() error{
		"entry": func() error { return store.StoreLogs([]*raft.Log{{Index: 1, Term: 1}}) },
		"vote":  func() error { return store.Set(keyVote, []byte(founder.ID)) },
	} {
		if err := baddisk.Run(t, unix.SYS_FDATASYNC, write); !errors.Is(err, unix.EIO) {
			t.Errorf("the %s was stored without waiting for the disk: got error %v", name, err)
		}
		q.must(write())
	}
}
