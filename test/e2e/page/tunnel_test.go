//go:build e2e

package page

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"testing"

	"pace-node/internal/api"
	"pace-node/test/lab"
	"pace-node/test/lab/browser"
)

// hackedPage serves a service worker that replaces every later page of its origin.
func hackedPage(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/worker.js" {
		fmt.Fprint(w, "<!doctype html>")
		return
	}
	w.Header().Set("Content-Type", "text/javascript")
	fmt.Fprint(w, `onfetch = (event) =>
		event.respondWith(new Response('<p id=stolen>stolen', {headers: {'Content-Type': 'text/html'}}))`)
}

// tunnelLink returns the link for the tunnel that the node prints.
func tunnelLink(t *testing.T, n *lab.Node) *url.URL {
	t.Helper()
	printed, err := lab.Query[api.Dashboard](n, "dashboard")
	lab.Check(t, err)
	link, err := url.Parse(printed.TunnelURL)
	lab.Check(t, err)
	lab.Contains(t, printed.Tunnel, "-L "+link.Host+":127.0.0.1:6690 ")
	return link
}

// tunnelTo stands in for ssh.
func tunnelTo(n *lab.Node) http.Handler {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "127.0.0.1:6690"})
	proxy.Transport = &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return n.Host.DialFrom(ctx, nil, network, address)
		},
	}
	return proxy
}

func TestHackedPageCannotTakeOverTheNextTunnel(t *testing.T) {
	t.Parallel()
	lan := lab.NewLAN(t)
	voter := lan.Host().Node("alder").Found()
	workstation := lan.Host()
	b := browser.New(t, workstation)
	b.Expects("") // The worker's update fails once its tunnel is closed.

	// The hacked machine prints any port that it likes, even one that the voter has used before.
	poisoned := tunnelLink(t, voter)
	hacked := workstation.Serve(poisoned.Host, http.HandlerFunc(hackedPage))
	b.Open("http://" + poisoned.Host)
	browser.Eval[bool](b, `navigator.serviceWorker.register('/worker.js')
		.then(() => navigator.serviceWorker.ready).then(() => true)`)
	hacked.Close()

	link := tunnelLink(t, voter)
	if link.Host == poisoned.Host { // by chance, once in 38,912 runs
		link = tunnelLink(t, voter)
	}
	workstation.Serve(link.Host, tunnelTo(voter))
	b.Open(link.String())
	b.Shows("[name=sign-out]")

	// Control: on the same port, the worker gets the voter's link.
	workstation.Serve(poisoned.Host, tunnelTo(voter))
	b.Open(poisoned.String())
	b.Shows("#stolen")
}
