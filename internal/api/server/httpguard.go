package server

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"

	"pace-node/internal/api/metrics"
	"pace-node/internal/util/limit"
)

func (h *HTTP) countRefusal(reason string) {
	h.cfg.Metrics.Add(metrics.AdminRequestsRefused.With(reason), 1)
}

// loopbackOnly serves the web page only to clients on this machine. The metrics and health checks do not use it.
func (h *HTTP) loopbackOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !addressOf(r.RemoteAddr).IsLoopback() {
			h.countRefusal("not-served")
			http.Error(w, "The page is served on loopback only. Run there: sudo pacectl dashboard", http.StatusNotFound)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// sameOriginOnly refuses requests that another web site causes in a browser.
// The Host check stops DNS rebinding, where a site points its own name at this machine to pass as the same origin.
func (h *HTTP) sameOriginOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")

		switch {
		case !h.isOwnHost(r.Host):
			h.countRefusal("host")
			http.Error(w, "Unknown host name. Use this machine's name or address.", http.StatusForbidden)
		case fromOtherSite(r):
			h.countRefusal("origin")
			http.Error(w, "Requests from other sites are not allowed.", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isOwnHost reports whether a Host header holds an IP address, localhost, or one of this machine's names.
// Any IP address is allowed, because DNS rebinding needs a name.
func (h *HTTP) isOwnHost(header string) bool {
	host := strings.TrimSuffix((&url.URL{Host: header}).Hostname(), ".")
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}

	matches := func(name string) bool { return name != "" && strings.EqualFold(name, host) }
	return matches("localhost") || slices.ContainsFunc(h.cfg.Hosts(), matches)
}

func fromOtherSite(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin != "" && !strings.EqualFold(origin, "http://"+r.Host) {
		return true
	}

	// Another site may link to the page, but not to its API. "same-site" is another origin too, such as another port.
	site := r.Header.Get("Sec-Fetch-Site")
	return strings.HasPrefix(r.URL.Path, "/api/") && (site == "cross-site" || site == "same-site")
}

func addressOf(hostPort string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(hostPort)
	return parsed.Addr()
}

const maxHTTPConns = 128

// connLimit bounds open connections without refusing new ones, because an attacker could otherwise keep all of them
// open and lock Prometheus out. At the limit, the address with the most connections loses its least recently used one.
type connLimit struct {
	evicted func() // called after a connection was closed to make room
	mu      sync.Mutex
	conns   []net.Conn // least recently used first
}

// track is the http.Server's ConnState hook. It moves a connection to the end of l.conns, or drops a closed one.
// A connection that was evicted is no longer in l.conns, and is not added again.
func (l *connLimit) track(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()

	at := slices.Index(l.conns, conn)
	if at >= 0 {
		l.conns = slices.Delete(l.conns, at, at+1)
	}
	stillOpen := at >= 0 && state != http.StateClosed
	if state == http.StateNew || stillOpen {
		l.conns = append(l.conns, conn)
	}

	if len(l.conns) > maxHTTPConns {
		l.evictFromBusiest()
	}
}

// evictFromBusiest closes the least recently used connection of the address that has the most connections.
// The caller holds l.mu.
func (l *connLimit) evictFromBusiest() {
	// Go from the newest connection to the oldest. An address then reaches its full count at its oldest connection.
	// If two addresses have equally many, >= picks the older connection.
	counts := map[netip.Addr]int{}
	var most, victim int
	for i, conn := range slices.Backward(l.conns) {
		source := limit.Source(addressOf(conn.RemoteAddr().String()))
		counts[source]++
		if counts[source] >= most {
			most = counts[source]
			victim = i
		}
	}

	l.conns[victim].Close()
	l.conns = slices.Delete(l.conns, victim, victim+1)
	l.evicted()
}
