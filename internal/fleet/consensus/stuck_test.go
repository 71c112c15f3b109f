package consensus

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pace-node/internal/fleet"
)

// These tests provoke bugs of hashicorp/raft that this package works around.

// disk is a voter's disk that can be full, or hang.
type disk struct {
	full   atomic.Bool
	hangAt atomic.Pointer[string] // the failpoint at which the next write waits for resume
	resume chan struct{}
}

func (d *disk) configure(cfg *Config) {
	d.resume = make(chan struct{})
	cfg.DiskError = func(what string) error {
		if what == string(writeLog) && d.full.Load() {
			time.Sleep(10 * time.Millisecond)
			return syscall.ENOSPC
		}
		return nil
	}
	cfg.Failpoint = func(name string) {
		if at := d.hangAt.Load(); at != nil && name == "consensus."+*at && d.hangAt.CompareAndSwap(at, nil) {
			<-d.resume
		}
	}
}

func (q *testFleet) tryApply(c *Consensus) error {
	ctx, cancel := context.WithTimeout(q.Context(), 3*time.Second)
	defer cancel()
	_, err := c.Apply(ctx, change)
	return err
}

func TestFollowerCatchesUpAfterAFullDisk(t *testing.T) {
	simulate(t, func(q *testFleet) {
		var d disk
		a := q.start("n-a")
		b := q.promote(a, "n-b", d.configure)
		q.promote(a, "n-c")

		for range 20 {
			d.full.Store(true)
			for range 10 {
				q.apply(a, 1)
				time.Sleep(3 * time.Millisecond)
			}
			time.Sleep(2 * time.Second)
			d.full.Store(false)
			q.want("n-b catches up", func() bool { return b.Revision() == a.Revision() })
		}
	})
}

func TestFormerLeaderCatchesUpAfterAFullDisk(t *testing.T) {
	simulate(t, func(q *testFleet) {
		var d disk
		a := q.start("n-a", d.configure)
		q.promote(a, "n-b")
		q.promote(a, "n-c")

		// n-a gets an entry that it must replace later.
		q.stop("n-b")
		q.stop("n-c")
		if q.tryApply(a) == nil {
			q.Fatal("n-a commits alone")
		}
		d.full.Store(true)
		q.stop("n-a")
		q.start("n-b")
		q.start("n-c")
		q.commits()

		a = q.start("n-a", d.configure)
		q.want("n-a fails to write", func() bool { return a.WriteErr() != nil })
		time.Sleep(2 * time.Second)
		d.full.Store(false)
		q.commits()
	})
}

func TestSoleVoterStartsAgainAfterASlowStart(t *testing.T) {
	simulate(t, func(q *testFleet) {
		var d disk
		d.hangAt.Store(new("term.before"))
		time.AfterFunc(2*startTimeout, func() { close(d.resume) })
		if err := q.tryStart("n-a", d.configure); !errors.Is(err, ErrSlowStart) {
			q.Fatalf("a start whose election hangs: %v", err)
		}
		q.must(q.tryApply(q.start("n-a")))
	})
}

func TestFailedTransfersDoNotBlockALaterTerm(t *testing.T) {
	simulate(t, func(q *testFleet) {
		var d disk
		a := q.start("n-a")
		q.promote(a, "n-b", d.configure)
		c := q.promote(a, "n-c")

		d.hangAt.Store(new("log.before"))
		q.apply(a, 1)
		for range 2 {
			if err := a.Transfer(q.Context(), "n-b"); !errors.Is(err, ErrNoSuccessor) {
				q.Errorf("transfer to a voter that hangs: %v", err)
			}
		}
		c.deliver(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: thiefHeader}, RespChan: discardResponse()})
		q.want("n-c leads", c.IsLeader)
		close(d.resume)

		q.must(c.Transfer(q.Context(), "n-a"))
		q.want("n-a leads", a.IsLeader)
		q.must(q.tryApply(a))
	})
}

func TestHeartbeatCannotLowerTheTerm(t *testing.T) {
	withThief(t, func(h thief) {
		var d disk
		h.q.stop("n-a")
		h.q.stop("n-b")
		b := h.q.start("n-b", d.configure)
		term := b.Term()

		d.hangAt.Store(new("term.before"))
		heartbeat := raft.AppendEntriesRequest{RPCHeader: thiefHeader, Term: term + 1}
		go h.AppendEntries("n-b", "n-b", &heartbeat, new(raft.AppendEntriesResponse))
		time.Sleep(100 * time.Millisecond)
		go h.vote(term + 2)
		time.Sleep(100 * time.Millisecond)
		close(d.resume)
		time.Sleep(100 * time.Millisecond)

		if b.Term() != term+2 {
			h.q.Errorf("the term is %d after a request with %d", b.Term(), term+2)
		}
		h.q.start("n-a")
	})
}

func TestSlowDiskOfAFollowerCausesNoElection(t *testing.T) {
	simulate(t, func(q *testFleet) {
		var d disk
		a := q.start("n-a")
		q.promote(a, "n-b", d.configure)
		term := a.Term()

		d.hangAt.Store(new("log.before"))
		time.AfterFunc(2*time.Second, func() { close(d.resume) })
		q.must(q.tryApply(a))
		if time.Sleep(2 * time.Second); a.Term() != term {
			q.Error("there was an election")
		}
	})
}

// thinLink is a Layer that receives 16 kB a second.
type thinLink struct{ Layer }

type thinConn struct{ net.Conn }

func (l thinLink) Accept() (net.Conn, error) {
	conn, err := l.Layer.Accept()
	return thinConn{conn}, err
}

func (c thinConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 1000)])
	time.Sleep(time.Duration(n) * time.Second / 16_000)
	return n, err
}

func TestVoterGetsASnapshotOverAThinLink(t *testing.T) {
	simulate(t, func(q *testFleet) {
		a := q.start("n-a")
		for range trailingLogs + 40 {
			audit := fleet.Audit{What: "test", Subject: "x", Detail: strings.Repeat("x", 250)}
			_, err := a.Apply(q.Context(), fleet.Command{Payload: audit})
			q.must(err)
		}
		q.must(a.raft.Snapshot().Error())

		b := q.start("n-b", promoting, func(cfg *Config) { cfg.Layer = thinLink{cfg.Layer} })
		q.must(a.AddNonvoter(q.Context(), "n-b"))
		q.want("n-b catches up", func() bool { return b.Revision() == a.Revision() })
		time.Sleep(time.Second)
		q.stop("n-b")
		time.Sleep(time.Second) // for the last slow read
	})
}
