//go:build e2e

package e2e

import (
	"slices"
	"strings"
	"testing"
)

// pageAddress is where a node that is started with metered has its page, seen from its own host.
const pageAddress = "http://127.0.0.1:6690/"

func TestBrowserReachesOnlyWhatItIsSentTo(t *testing.T) {
	t.Parallel()
	needChromium(t)
	l := newLAN(t, 1)
	a := l.hosts[0].start(t, "alder", metered)
	b := l.hosts[0].browse(t)
	b.open(pageAddress + "healthz")
	b.waits("that the node is well", "document.body.innerText.includes('\"status\":\"ok\"')")
	if got := eval[string](b, "document.body.innerText"); !strings.Contains(got, a.id()) {
		t.Errorf("/healthz in a browser: %s", got)
	}
	// What the browser complains of is noticed.
	b.expects("404")
	b.open(pageAddress + "metrics/nowhere")
	until(t, "the browser complains of what is not there", func() (bool, string) { return len(b.complaints()) > 0, "" })
	if got := b.reached(); !slices.Equal(got, []string{"127.0.0.1:6690"}) {
		t.Errorf("the browser opened connections to %q", got)
	}
}

// dashboard types `pacectl dashboard` on the node and returns the address that it prints.
func (n *node) dashboard() string {
	n.t.Helper()
	out, err := n.pacectl("dashboard")
	address, _, _ := strings.Cut(out, "\n")
	if err != nil || !strings.HasPrefix(address, pageAddress+"#token=") {
		n.t.Fatalf("pacectl dashboard: %v: %s", err, out)
	}
	return address
}

// printedKey is the key that a person reads on the machine itself.
func (n *node) printedKey() string {
	n.t.Helper()
	_, rest, _ := strings.Cut(n.must("--print-identity"), "public-key ")
	key, _, _ := strings.Cut(rest, "\n")
	return key
}
