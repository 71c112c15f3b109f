package transport_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
)

const raftEndpoint = "10.0.0.1:6680"

// raftLayer starts machine n's voter port. Its id is its number, and all known keys are voters.
func (l *lab) raftLayer(n int, serverAt *[]string) *transport.RaftLayer {
	isVoter := func(id string, peer identity.PublicKey) error {
		n, _ := strconv.Atoi(id)
		if _, known := l.roles.Load(peer); !known || key(n).Public() != peer {
			return errors.New("not a voter")
		}
		return nil
	}
	layer := transport.NewRaftLayer(transport.RaftConfig{
		Key: key(n), NodeID: strconv.Itoa(n), FleetID: "c", Keep: isVoter, Refused: l.noteRefusal,
		Listen: l.listen(addr(n).String() + ":6680"), Dialer: l.net.Dialer(addr(n)),
		Epoch:   func() uint64 { return 3 },
		Guard:   func(h wire.RaftStreamHeader, peer identity.PublicKey) error { return isVoter(h.Source, peer) },
		Resolve: func(string) ([]string, identity.PublicKey, error) { return *serverAt, key(server).Public(), nil },
	})
	l.Cleanup(func() { layer.Close() })
	return layer
}

func TestRaftHeaderIsChecked(t *testing.T) {
	header := func(cluster, source, target string, epoch uint64) string {
		h := wire.RaftStreamHeader{FleetID: cluster, Source: source, Target: target, Epoch: epoch}
		return string(h.Append(nil))
	}
	simulate(t, func(l *lab) {
		layer := l.raftLayer(server, nil)
		connect := func(sent string) net.Conn {
			config := transport.TLSConfig(key(member), transport.ProtocolRaft, nil)
			conn := tls.Client(l.tcp(member, raftEndpoint), config)
			io.WriteString(conn, sent)
			return conn
		}
		for sent, reason := range map[string]string{
			"":                       "raft-header",
			"\xff\xff\xff\xff":       "raft-header",
			header("", "2", "1", 3):  "raft-header",
			header("d", "2", "1", 3): "raft-target",
			header("c", "2", "9", 3): "raft-target",
			header("c", "1", "1", 3): "raft-target",
			header("c", "2", "1", 2): "raft-epoch",
			header("c", "2", "1", 4): "raft-epoch",
			header("c", "3", "1", 3): "raft-roster",
		} {
			before := l.refused(reason).Load()
			io.ReadAll(connect(sent))
			synctest.Wait()
			if l.refused(reason).Load() != before+1 {
				l.Errorf("%q was not refused with: %v", sent, reason)
			}
		}

		connect(header("c", "2", "1", 3) + "raft").Close()
		conn, err := layer.Accept()
		l.must(err)
		if got, _ := io.ReadAll(conn); string(got) != "raft" {
			l.Errorf("raft reads %q", got)
		}
	})
}

func TestRaftTriesEachEndpointAndThenTheLastWorkingOne(t *testing.T) {
	simulate(t, func(l *lab) {
		const silent, wrongKey = "10.0.0.9:1", "10.0.0.2:6680"
		var endpoints []string
		l.listen(silent)
		l.raftLayer(server, nil)
		layer := l.raftLayer(member, &endpoints)
		for _, endpoints = range [][]string{{silent, wrongKey, raftEndpoint}, {silent}, nil} {
			conn, err := layer.Dial(l.Context(), "1")
			l.must(err)
			if conn.RemoteAddr().String() != raftEndpoint {
				l.Errorf("%v: reached %v", endpoints, conn.RemoteAddr())
			}
		}
	})
}

func TestRaftRecheckDisconnectsARemovedVoter(t *testing.T) {
	for _, removed := range []int{server, member, otherMember} {
		simulate(t, func(l *lab) {
			l.roles.Store(key(server).Public(), member)
			in, out := l.raftLayer(server, nil), l.raftLayer(member, &[]string{raftEndpoint})
			conn, err := out.Dial(l.Context(), "1")
			l.must(err)
			in.Accept()
			time.Sleep(time.Minute)

			l.roles.Delete(key(removed).Public())
			in.Recheck()
			out.Recheck()
			if _, err := conn.Write([]byte("x")); (err == nil) != (removed == otherMember) {
				l.Errorf("after removing %d: %v", removed, err)
			}
		})
	}
}

func TestLoopbackAddressesCannotFillTheRaftPort(t *testing.T) {
	// The control uses as many addresses of other machines, which do fill it.
	for network, wantServed := range map[byte]bool{127: true, 10: false} {
		simulate(t, func(l *lab) {
			l.raftLayer(server, nil)
			for i := range 260 {
				from := netip.AddrFrom4([4]byte{network, 9, byte(i >> 8), byte(i)})
				conn, err := l.net.Dialer(from)(l.Context(), "tcp", raftEndpoint)
				l.must(err)
				defer conn.Close()
			}
			synctest.Wait()

			config := transport.TLSConfig(key(member), transport.ProtocolRaft, nil)
			if err := tls.Client(l.tcp(member, raftEndpoint), config).Handshake(); (err == nil) != wantServed {
				l.Errorf("after a flood from %d.0.0.0/8, a voter's handshake ended with %v", network, err)
			}
		})
	}
}
