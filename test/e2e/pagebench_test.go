//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"pace-node/internal/fleet"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// cpuPercent measures the node's processor use over a minute, in percent of one core.
func (n *node) cpuPercent() float64 {
	ticks := func() int { // of 10 ms
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.cmd.Process.Pid))
		if err != nil {
			n.t.Fatal(err)
		}
		fields := strings.Fields(string(stat))
		user, _ := strconv.Atoi(fields[13])
		system, _ := strconv.Atoi(fields[14])
		return user + system
	}
	before := ticks()
	<-time.After(time.Minute)
	return float64(ticks()-before) / 60
}

// TestPageBenchmark measures the page of a real leader with 5,000 members. Each member joins, then goes offline.
func TestPageBenchmark(t *testing.T) {
	if os.Getenv("PACE_BENCH") == "" {
		t.Skip("run it with make bench-page")
	}
	needChromium(t)
	host := newLAN(t, 1).hosts[0]
	leader := host.start(t, "alder", metered)
	leader.must("--enroll-auto-approve=1h")
	for i := 1; i < fleet.MaxMembers; i++ {
		high, low := byte(i>>8), byte(i)
		key := identity.NewPrivateKey([32]byte{high, low})
		c := host.clientFrom(t, key, netip.AddrFrom4([4]byte{127, 1, high, low}))
		name, endpoint := fmt.Sprintf("web-%d", i), fmt.Sprintf("10.9.%d.%d:6674", high, low)
		join := wire.EnrollRequest{ID: exampleID(name), Endpoint: endpoint, Role: wire.RoleLearner, Key: c.key.Public()}
		join.Signature = c.key.Sign(join.Message())
		announce, _ := json.Marshal(wire.Announce{
			Name: name, Platform: "linux/amd64", Version: "1.4.2", Format: 1, Endpoints: wire.Endpoints{FC: endpoint},
			Labels: map[string]string{"role": "web", "rack": strconv.Itoa(i / 40)},
		})
		session := c.greeted(leader.endpoint(), wire.Hello{ID: join.ID, Name: name})
		until(t, name+" joins", func() (bool, string) {
			_, joined := c.asksOn(session, wire.VerbEnroll, join.Append(nil))
			_, announced := c.asksOn(session, wire.VerbAnnounce, announce)
			return announced == 0, fmt.Sprint(joined, announced)
		})
		c.hub.Close()
	}
	<-time.After(time.Minute) // for the work that follows so many joins
	t.Logf("node without a page: %.2f %% of a core", leader.cpuPercent())
	b := host.browse(t)
	b.look(desktop, "light")
	b.open(pageAddress)
	b.shows("#h-machines", "5,000")
	t.Logf("node with an open page: %.2f %% of a core", leader.cpuPercent())
	t.Log(eval[string](b, `(() => {
		const all = performance.getEntriesByName(location + 'api/state');
		return all.length + ' refreshes of ' + all[0].decodedBodySize + ' bytes';
	})()`))

	b.click("#find")
	eval[bool](b, `!addEventListener('keydown', (key) => {
		window.painted = new Promise((done) =>
			requestAnimationFrame(() => setTimeout(() => done(performance.now() - key.timeStamp))));
	})`)
	var took []float64
	for _, key := range strings.Repeat("web-4321"+strings.Repeat(kb.Backspace, 8), 25) {
		b.press(string(key))
		took = append(took, eval[float64](b, "painted"))
	}
	slices.Sort(took)
	t.Logf("key press to paint, %d keys: median %.0f ms, 99th percentile %.0f ms, slowest %.0f ms",
		len(took), took[len(took)/2], took[len(took)*99/100-1], slices.Max(took))
}
