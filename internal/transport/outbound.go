package transport

// This file opens a hub's connections. The machine may be a guest in a network that it does not control, with a proxy,
// a captive portal, or DNS that fails. Many callers retry by themselves, so the rules for all of them are here.

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/transport/proxy"
)

// An endpoint is intercepted if something accepts the connection, but no node answers. Each such try costs over 2 kB,
// and the link may be metered. So a pause follows, which grows by an eighth each time. It stays short while a voter
// restarts behind a port forward, and reaches longestPause within an hour.
const (
	firstPause   = time.Second
	longestPause = 5 * time.Minute

	// maxTroubled limits the endpoints whose failures are remembered, because strangers can name endpoints.
	maxTroubled = 1 << 14
)

// trouble is what the failed connections to one endpoint have shown.
type trouble struct {
	intercepted error         // the latest failure that caused a pause
	pause       time.Duration // its length
	retryAt     time.Time     // its end

	avoidName bool // the endpoint's DNS name has failed, so the next try uses the last address that worked
}

// troubles holds the trouble of each endpoint. It is safe for concurrent use.
type troubles struct {
	mu         sync.Mutex
	byEndpoint map[string]trouble
}

func (t *troubles) of(endpoint string) trouble {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byEndpoint[endpoint]
}

func (t *troubles) update(endpoint string, edit func(*trouble)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.byEndpoint[endpoint]
	edit(&known)

	if known.pause == 0 && !known.avoidName {
		delete(t.byEndpoint, endpoint)
		return
	}
	if t.byEndpoint == nil || len(t.byEndpoint) >= maxTroubled {
		t.byEndpoint = map[string]trouble{}
	}
	t.byEndpoint[endpoint] = known
}

// NetworkChanged ends all pauses between tries. Call it when this machine gets a new address.
// The wait after a refused login at the proxy goes on, because a new address does not change the password.
func (h *Hub) NetworkChanged() {
	h.troubles.mu.Lock()
	defer h.troubles.mu.Unlock()
	h.troubles.byEndpoint = nil
}

// dialOut connects to endpoint, and asks for the application protocol alpn. The peer must have the key want, unless
// that is nil. During the endpoint's pause, dialOut sends nothing, and returns the failure that caused the pause.
func (h *Hub) dialOut(ctx context.Context, alpn, endpoint string, want *identity.PublicKey) (keyConn, error) {
	if known := h.troubles.of(endpoint); time.Now().Before(known.retryAt) {
		return keyConn{}, known.intercepted
	}

	conn, err := h.dialByBestRoute(ctx, alpn, endpoint, want)

	_, otherNode := errors.AsType[*PeerKeyError](err)
	h.troubles.update(endpoint, func(t *trouble) {
		switch {
		case err == nil, otherNode:
			t.pause = 0
			t.retryAt = time.Time{}
		case isIntercepted(err):
			t.intercepted = err
			t.pause = min(max(t.pause+t.pause/8, firstPause), longestPause)
			t.retryAt = time.Now().Add(t.pause)
		}
	})
	return conn, err
}

// isIntercepted reports whether a dial has failed although something accepted its connection at once.
// A timeout, a closed port and a proxy's own answer do not count, because a voter that is off causes those.
func isIntercepted(err error) bool {
	_, foreign := errors.AsType[*ForeignTLSError](err)
	return foreign || errors.Is(err, errHungUp) || errors.Is(err, proxy.ErrHungUp)
}

// dialByBestRoute connects through the proxy, by the endpoint's name, or at the last address that worked.
//
// While they fail, the name and the last address alternate. Say DNS is down when a kiosk starts.
// The name alder.example.net fails, so the kiosk uses alder's last address, for as long as that works.
// If alder moves, the next try uses the name again.
func (h *Hub) dialByBestRoute(ctx context.Context, alpn, endpoint string, want *identity.PublicKey) (keyConn, error) {
	if h.proxy != nil {
		conn, err := h.dialWith(ctx, h.proxy.Dial, alpn, endpoint, want)
		conn.proxied = true
		return conn, err
	}

	var last netip.AddrPort
	// A stranger may have the last address by now. So use it only if the handshake checks the peer's key.
	if want != nil && h.cfg.LastAddress != nil {
		last = h.cfg.LastAddress(*want, endpoint)
	}
	if !last.IsValid() {
		return h.dialWith(ctx, h.openDirectly, alpn, endpoint, want)
	}

	if !h.troubles.of(endpoint).avoidName {
		conn, err := h.dialWith(ctx, h.openDirectly, alpn, endpoint, want)
		socketErr, ok := errors.AsType[*net.OpError](err)
		triedLastAddress := ok && addrPort(socketErr.Addr) == last
		if err == nil || triedLastAddress {
			return conn, err
		}

		h.troubles.update(endpoint, func(t *trouble) { t.avoidName = true })
		if _, lookupFailed := errors.AsType[*net.DNSError](err); !lookupFailed || ctx.Err() != nil {
			return conn, err
		}
	}

	// The handshake still carries the name, because a web server that shares the voter's port chooses by it.
	openLast := func(ctx context.Context, _ string) (net.Conn, error) { return h.openDirectly(ctx, last.String()) }
	conn, err := h.dialWith(ctx, openLast, alpn, endpoint, want)
	h.troubles.update(endpoint, func(t *trouble) { t.avoidName = err == nil })
	return conn, err
}
