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
)

func (h *HTTP) countRefusal(reason string) {
	h.cfg.Metrics.Add(metrics.AdminRequestsRefused.With(reason), 1)
}

func (h *HTTP) loopbackOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !addressOf(r.RemoteAddr).IsLoopback() {
			h.countRefusal("not-served")
			http.Error(w, "The page is served on loopback only. Run there: pacectl dashboard", http.StatusNotFound)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// sameOriginOnly refuses requests that another web site causes. The Host check stops DNS rebinding.
func (h *HTTP) sameOriginOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		host := strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), ".")
		isHost := func(name string) bool { return name != "" && strings.EqualFold(name, host) }
		origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
		switch _, err := netip.ParseAddr(host); {
		case err != nil && !isHost("localhost") && !slices.ContainsFunc(h.cfg.Hosts(), isHost):
			h.countRefusal("host")
			http.Error(w, "Unknown host name. Use this machine's name or address.", http.StatusForbidden)
		case origin != "" && !strings.EqualFold(origin, "http://"+r.Host),
			strings.HasPrefix(r.URL.Path, "/api/") && (site == "cross-site" || site == "same-site"):
			h.countRefusal("origin")
			http.Error(w, "Requests from other sites are not allowed.", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func addressOf(hostPort string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(hostPort)
	return parsed.Addr()
}

const maxHTTPConns = 128

// connLimit bounds open connections without refusing new ones, so half-sent requests cannot lock a scraper out.
// At the limit, the address with the most connections loses its least recently used one.
type connLimit struct {
	evicted func()
	mu      sync.Mutex
	conns   []net.Conn // least recently used first
}

func (l *connLimit) track(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := slices.Index(l.conns, conn)
	if known >= 0 {
		l.conns = slices.Delete(l.conns, known, known+1)
	}
	if state == http.StateNew || known >= 0 && state != http.StateClosed {
		l.conns = append(l.conns, conn)
	}
	if len(l.conns) <= maxHTTPConns {
		return
	}
	counts, most, victim := map[netip.Addr]int{}, 0, 0
	for i, c := range slices.Backward(l.conns) {
		source := addressOf(c.RemoteAddr().String())
		if counts[source]++; counts[source] >= most {
			most, victim = counts[source], i
		}
	}
	l.conns[victim].Close()
	l.conns = slices.Delete(l.conns, victim, victim+1)
	l.evicted()
}
