//go:build e2e

// Package hostile attacks real nodes over real sockets. Each attack stays inside the test's own network.
package hostile

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/transport"
	"pace-node/test/lab"
)

func TestRemoteCommandsNeedTheRightKey(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	learner, stranger := lan.Host().Node("learner").Join(alder), lan.Host().Node("stranger").Start()
	remote := "--scheduler=" + alder.Endpoint
	stranger.Refuses(remote, "--cluster-status")
	learner.Run(remote, "--cluster-status")

	// The control uses the voter's key from another machine.
	admin := lan.Host().Node("admin")
	admin.Dir = alder.Dir
	for _, change := range [][]string{
		{"set", lab.Setting + "=9", remote},
		{"--enroll-approve=" + stranger.Asks(alder), remote},
		{"--cluster-forget=" + learner.Status().ID, remote},
	} {
		stranger.Refuses(change...)
		learner.Refuses(change...)
		admin.Run(change...)
	}
	learner.Refuses(remote, "--cluster-status")
}

// addSources gives a host more addresses to attack from.
func addSources(host *lab.Host, count int) (sources []net.IP) {
	for i := range count {
		sources = append(sources, net.IPv4(10, 1, 60, byte(i+1)))
		host.IP(fmt.Sprintf("addr add %s/16 dev eth0", sources[i]))
	}
	return sources
}

// wantBounded checks that an attack has used little memory, and has left no open files and few log lines.
func wantBounded(t *testing.T, n *lab.Node, before lab.Usage) {
	t.Helper()
	lab.Until(t, "memory and files are released", func() (bool, any) {
		now := lab.UsageOf(t, n.PID())
		return now.Memory < before.Memory+48<<20 && now.Files < before.Files+10, []lab.Usage{before, now}
	})
	if lines := strings.Count(n.Log(), "\n"); lines > 200 {
		t.Errorf("the attack caused %d log lines", lines)
	}
}

func TestIdleConnectionsKeepNobodyOut(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	alder := lan.Host().Node("alder").Found()
	birch, attacker := lan.Host().Node("birch").Join(alder), lan.Host()
	before := lab.UsageOf(t, alder.PID())

	// Each connection stays silent, before or after the handshake. It reconnects when the node closes it.
	ctx, stop := context.WithCancel(t.Context())
	var opened atomic.Int64
	occupy := func(source net.IP, address string, config *tls.Config) {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			conn, err := attacker.DialFrom(ctx, &net.TCPAddr{IP: source}, "tcp", address)
			if err != nil {
				continue
			}
			opened.Add(1)
			context.AfterFunc(ctx, func() { conn.Close() })
			if config != nil {
				tls.Client(conn, config).Handshake()
			}
			io.Copy(io.Discard, conn)
			conn.Close()
		}
	}
	const sources, silent, handshaking = 24, 14, 5
	for i, source := range addSources(attacker, sources) {
		for range silent {
			go occupy(source, alder.Endpoint, nil)
			go occupy(source, alder.Host.Addr+":6680", nil)
		}
		for j := range handshaking {
			key := identity.NewPrivateKey([32]byte{byte(i), byte(j)})
			go occupy(source, alder.Endpoint, transport.TLSConfig(key, transport.ProtocolSession, nil))
		}
	}
	lab.Until(t, "all attackers have connected", func() (bool, any) {
		return opened.Load() >= sources*(2*silent+handshaking), opened.Load()
	})

	alder.Commit(birch, lan.Host().Node("cedar").Join(alder))
	stop()
	wantBounded(t, alder, before)
}

// captureBeacon returns a valid beacon of a machine on another network.
func captureBeacon(t *testing.T) []byte {
	lan := lab.NewLAN(t)
	var conn net.PacketConn
	lab.Check(t, lan.Host().Do(func() (err error) {
		conn, err = net.ListenPacket("udp4", ":6681")
		return err
	}))
	defer conn.Close()
	defer lan.Host().Node("other").Start().Kill()

	beacon := make([]byte, 2048)
	conn.SetDeadline(time.Now().Add(lab.Timeout))
	size, _, err := conn.ReadFrom(beacon)
	lab.Check(t, err)
	return beacon[:size]
}

func TestDatagramFloodIsNotAmplified(t *testing.T) {
	t.Parallel()
	lan, beacon := lab.NewLAN(t), captureBeacon(t)
	alder, attacker := lan.Host().Node("alder").Found(), lan.Host()
	before := lab.UsageOf(t, alder.PID())
	_, replyPort, err := net.SplitHostPort(alder.Status().Discovery.Answering)
	lab.Check(t, err)
	sent := attacker.Count("output", "meta l4proto udp")
	reflected := attacker.Count("input", "meta l4proto udp ip daddr 10.1.60.0/24")
	sources := addSources(attacker, 20)
	dial := func(source net.IP, port string) net.Conn {
		conn, err := attacker.DialFrom(t.Context(), &net.UDPAddr{IP: source}, "udp", alder.Host.Addr+":"+port)
		lab.Check(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}

	// Compare sizes before the flood, when no rate limit hides a large reply.
	dial(sources[0], "6681").Write(beacon)
	lab.Until(t, "the node answers a beacon", func() (bool, any) { return reflected() > 0, nil })
	if reflected() > sent() {
		t.Errorf("%d bytes were answered with %d bytes", sent(), reflected())
	}

	random := rand.New(rand.NewPCG(1, 2))
	for _, source := range sources {
		for _, conn := range []net.Conn{dial(source, "6681"), dial(source, replyPort)} {
			for range 500 {
				damaged := slices.Clone(beacon)
				damaged[random.IntN(len(damaged))] ^= byte(random.Uint32())
				conn.Write(damaged)
				conn.Write(damaged[:random.IntN(len(damaged))])
			}
		}
	}
	alder.AwaitMetric("pace_discovery_datagrams_malformed_total", 1)
	lan.Host().Node("birch").Join(alder)
	wantBounded(t, alder, before)
}
