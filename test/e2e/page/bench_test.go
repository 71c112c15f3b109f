//go:build e2e

package page

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

// cpuPercent measures the node's processor use over a minute, in percent of one core.
func cpuPercent(t *testing.T, n *lab.Node) float64 {
	before := lab.UsageOf(t, n.PID()).CPU
	time.Sleep(time.Minute)
	return 100 * (lab.UsageOf(t, n.PID()).CPU - before).Minutes()
}

// addMember joins as machine number i, then goes offline. That is much cheaper than starting a node.
func addMember(t *testing.T, leader *lab.Node, i int) {
	high, low := byte(i>>8), byte(i)
	key := identity.NewPrivateKey([32]byte{high, low})
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return leader.Host.DialFrom(ctx, &net.TCPAddr{IP: net.IPv4(127, 1, high, low)}, network, address)
	}
	hub := transport.NewHub(transport.HubConfig{Key: key, Dialer: dial})
	defer hub.Close()
	session, err := hub.Dial(t.Context(), leader.Endpoint, nil)
	lab.Check(t, err)

	name, endpoint := fmt.Sprintf("web-%d", i), fmt.Sprintf("10.9.%d.%d:6674", high, low)
	join := wire.EnrollRequest{
		ID: key.Public().MachineID(), Endpoint: endpoint, Role: wire.RoleLearner, Key: key.Public(),
	}
	join.Signature = key.Sign(join.Message())
	hello, _ := json.Marshal(wire.Hello{
		ID: join.ID, Name: name, Wire: []int{wire.ProtocolVersion}, Format: 2, ClockMS: time.Now().UnixMilli(),
	})
	announce, _ := json.Marshal(wire.Announce{
		Name: name, Platform: "linux/amd64", Version: "1.4.2", Format: 2, Endpoints: wire.Endpoints{Fleet: endpoint},
	})

	_, err = transport.Call(t.Context(), session, wire.MethodHello, hello)
	lab.Check(t, err)
	lab.Until(t, name+" joins", func() (bool, any) {
		_, joinErr := transport.Call(t.Context(), session, wire.MethodEnroll, join.Append(nil))
		_, err := transport.Call(t.Context(), session, wire.MethodAnnounce, announce)
		return err == nil, errors.Join(joinErr, err)
	})
}

// TestPageBenchmark measures the page of a real leader with 5,000 members. Each member joins, then goes offline.
// The leader has a default answer, so all members are in its queue.
func TestPageBenchmark(t *testing.T) {
	if os.Getenv("PACE_BENCH") == "" {
		t.Skip("run it with make bench-page")
	}
	host := lab.NewLAN(t).Host()
	leader := host.Node("alder", `--provision-default={"configuration":{"a":"b"}}`).Start()
	leader.Run("--enroll-auto-approve=1h")
	for i := 1; i < 5000; i++ {
		addMember(t, leader, i)
	}
	<-time.After(time.Minute) // for the work that follows so many joins
	t.Logf("node without a page: %.2f %% of a core", cpuPercent(t, leader))
	b := browser.New(t, host)
	b.Look(browser.Desktop, "light")
	b.Open(pageAddress)
	b.Shows("#h-machines", "5,000")
	b.Shows("#queue")
	t.Logf("node with an open page: %.2f %% of a core", cpuPercent(t, leader))
	t.Log(browser.Eval[string](b, `(() => {
		const all = performance.getEntriesByName(location + 'api/state');
		return all.length + ' refreshes of ' + all[0].decodedBodySize + ' bytes';
	})()`))

	b.Click("#find")
	browser.Eval[bool](b, `!addEventListener('keydown', (key) => {
		window.painted = new Promise((done) =>
			requestAnimationFrame(() => setTimeout(() => done(performance.now() - key.timeStamp))));
	})`)
	var took []float64
	for _, key := range strings.Repeat("web-4321"+strings.Repeat(kb.Backspace, 8), 25) {
		b.Press(string(key))
		took = append(took, browser.Eval[float64](b, "painted"))
	}
	slices.Sort(took)
	t.Logf("key press to paint, %d keys: median %.0f ms, 99th percentile %.0f ms, slowest %.0f ms",
		len(took), took[len(took)/2], took[len(took)*99/100-1], slices.Max(took))
}
