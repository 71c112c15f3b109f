package transport

import (
	"context"
	"errors"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/transport/interfaces"
)

// isolate moves the test's thread into a new network namespace with two connected interfaces, a and b.
// The thread is never unlocked, so it ends with the test.
func isolate(t *testing.T, setup ...string) {
	runtime.LockOSThread()
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Skipf("network namespaces need root: %v", err)
	}
	ip(t, "link add name a type veth peer name b", "link set lo up", "link set dev a up", "link set dev b up")
	ip(t, setup...)
}

func ip(t *testing.T, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if out, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v\n%s", command, err, out)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open opens the sockets in the way that they work on goos.
func open(t *testing.T, goos string, cfg DatagramConfig) *Datagrams {
	cfg.Listen = netip.MustParseAddrPort("0.0.0.0:6681")
	d, err := openDatagram(cfg, goos)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func await(t *testing.T, d *Datagrams, text string) Received {
	t.Helper()
	for {
		select {
		case r := <-d.Receive():
			if string(r.Bytes) == text {
				return r
			}
		case <-time.After(30 * time.Second):
			t.Fatalf("%q did not arrive", text)
		}
	}
}

// exchange sends a beacon, a challenge and a proof. Beacon and proof must both come from source.
func exchange(t *testing.T, a, b *Datagrams, source string) {
	t.Helper()
	a.Beacon([]byte(source))
	beacon := await(t, b, source)
	must(t, b.Send(beacon.From, beacon.Local, []byte("challenge")))
	challenge := await(t, a, "challenge")
	must(t, a.Send(challenge.From, challenge.Local, []byte("proof")))
	proof := await(t, b, "proof")
	wrongSocket := beacon.OnReplySocket || !proof.OnReplySocket
	if wrongSocket || proof.From != beacon.From || proof.From.Addr().String() != source {
		t.Errorf("beacon %+v, proof %+v", beacon, proof)
	}
}

func TestProofComesFromTheBeaconsAddress(t *testing.T) {
	for _, goos := range []string{"linux", "windows"} {
		isolate(t, "addr add 10.1.0.5/20 dev a", "addr add 10.1.0.6/20 dev a")
		a := open(t, goos, DatagramConfig{})
		// The kernel would answer this node from 10.1.0.6.
		b, err := openDatagram(DatagramConfig{Listen: netip.MustParseAddrPort("10.1.0.6:6681")}, goos)
		must(t, err)
		defer b.Close()
		exchange(t, a, b, "10.1.0.5")
		exchange(t, b, a, "10.1.0.6")
	}
}

func TestSocketsFollowAddressChanges(t *testing.T) {
	for _, goos := range []string{"linux", "windows"} {
		isolate(t)
		d := open(t, goos, DatagramConfig{})
		ip(t, "addr add 10.1.0.5/24 dev a", "addr add 10.2.0.5/24 dev b")
		if !d.Relist() {
			t.Error("the change was not reported")
		}
		ip(t, "addr flush dev a")
		if failed := d.Beacon(nil); len(failed) != 1 || failed[0].Interface != "a" || d.Stats().SendErrors != 1 {
			t.Errorf("%s: failures: %v", goos, failed)
		}
		exchange(t, d, d, "10.2.0.5")
	}
}

func TestExcludedInterfaceNeitherSendsNorReceives(t *testing.T) {
	for _, goos := range []string{"linux", "windows"} {
		isolate(t, "link add name c up type bridge", "addr add 10.1.0.5/24 dev c", "addr add 10.2.0.5/24 dev b")
		d := open(t, goos, DatagramConfig{Include: []string{"!c"}})
		open(t, goos, DatagramConfig{Include: []string{"c"}}).Beacon(nil)
		d.Beacon(nil)
		if r := await(t, d, ""); r.From.Addr().String() != "10.2.0.5" {
			t.Errorf("%s: received %+v", goos, r)
		}
	}
}

func TestLoopbackMode(t *testing.T) {
	for _, goos := range []string{"linux", "darwin", "windows"} {
		isolate(t, "link set lo multicast on", "route add 239.0.0.0/8 dev lo", "addr add 10.1.0.5/24 dev a")
		cfg := DatagramConfig{Loopback: true}
		a, b := open(t, goos, cfg), open(t, goos, cfg)
		exchange(t, a, b, "127.0.0.1")
		if a.Send(netip.MustParseAddrPort("10.1.0.5:9"), netip.Addr{}, nil) == nil {
			t.Errorf("%s: sent beyond loopback", goos)
		}
		cfg.ReplyPort = a.ReplyAddr().Port()
		if _, err := openDatagram(cfg, goos); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("%s: two nodes share a reply port: %v", goos, err)
		}
	}
}

func TestReceivingSurvivesErrorsAndFloods(t *testing.T) {
	isolate(t)
	d := open(t, "linux", DatagramConfig{Loopback: true})
	d.listener.SetReadDeadline(longAgo)
	for d.Stats().ReceiveErrors < 2 {
		runtime.Gosched()
	}
	d.listener.SetReadDeadline(time.Time{})
	d.Beacon(make([]byte, 9000))
	await(t, d, string(make([]byte, wire.MaxDatagram+1)))
	for d.Stats().ReceiveDropped == 0 {
		d.Beacon(nil)
	}
}

func TestSystemInterfacesAndRoutes(t *testing.T) {
	isolate(t, "addr add 10.1.0.5/24 brd 10.1.0.127 dev a", "addr add 10.2.0.5/24 dev b")
	for _, step := range [][2]string{
		{"route add 0.0.0.0/1 dev a", ""},
		{"-6 route add default dev b metric 1", "b"},
		{"route add default dev a metric 100", "a"},
		{"route add default dev b metric 99", "b"},
	} {
		ip(t, step[0])
		choices, defaultLink, err := interfaces.Current(interfaces.Rules{})
		configured := func(c interfaces.Choice) bool { return c.Broadcast.String() == "10.1.0.127" }
		if defaultLink != step[1] || !slices.ContainsFunc(choices, configured) {
			t.Errorf("after %s: default route on %q, %v, %v", step[0], defaultLink, choices, err)
		}
	}
}

func TestWatchLinks(t *testing.T) {
	isolate(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	changes := exec.CommandContext(ctx, "sh", "-c", "while ip addr add 10.1.0.5 dev a; do ip addr flush dev a; done")
	must(t, changes.Start())
	defer changes.Wait()
	if err := WatchLinks(ctx, cancel); err != nil || ctx.Err() != context.Canceled {
		t.Error(err, ctx.Err())
	}
}

func TestDNSSuffix(t *testing.T) {
	for text, want := range map[string]string{
		"nameserver 10.1.0.1\nsearch\n":                      "own.test",
		"search a.test\ndomain b.test\nsearch c.test d.test": "c.test",
		"domain\tb.test# comment\n; search a.test\n":         "b.test",
		"search . local corp.local.\n":                       "corp.local",
		"search .":                                           "",
	} {
		if got := firstSuffix(parseResolvConf(text, "host.own.test")); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
