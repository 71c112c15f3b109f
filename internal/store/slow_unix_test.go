//go:build unix

package store

import (
	"errors"
	"os"
	"syscall"
	"testing"
	"time"
)

// A stolen key can keep the store reading its large files. Here, a pipe stands for a file that takes long to read.
func TestReadingOneFileDelaysNoOther(t *testing.T) {
	voter := newVoter(t)
	slow := Cut(randomBytes(2, PartSize))
	list, err := Root(slow.Bundle)
	check(t, err)
	check(t, voter.Expect(slow.Bundle, "thief"))
	check(t, syscall.Mkfifo(voter.path(list), 0o600))
	other := Cut(randomBytes(1, 100))
	check(t, voter.expect(bundle{Tree: other}))

	voter.hasOrphans = true
	swept := make(chan error, 1)
	go func() { swept <- voter.Prune() }()
	pipe, err := os.OpenFile(voter.path(list), os.O_WRONLY, 0) // This waits for the reader.
	check(t, err)

	fetched := make(chan error, 1)
	go func() {
		err := voter.expect(bundle{Tree: Cut(randomBytes(3, 100))})
		fetched <- errors.Join(err, newLearner(t, voter).fetch(other.Bundle))
	}()
	select {
	case err := <-fetched:
		check(t, err)
	case <-time.After(20 * time.Second):
		t.Error("reading one file keeps the store from receiving or serving another")
	}
	check(t, errors.Join(pipe.Close(), <-swept))
}
