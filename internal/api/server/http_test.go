package server

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api/conditions"
	"pace-node/internal/api/metrics"
	"pace-node/internal/formation"
)

func httpConfig() HTTPConfig {
	return HTTPConfig{
		Addr: "127.0.0.1:0", Metrics: metrics.New(nil, nil), Board: conditions.NewBoard(nil),
		Logger: slog.New(slog.DiscardHandler),
		Page:   http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }),
		Health: func() HealthFacts { return HealthFacts{Alive: true} },
		Hosts:  func() []string { return []string{"Web1.test", ""} },
		Listen: func(address string) (net.Listener, error) { return net.Listen("tcp", address) },
	}
}

func TestHTTPAccess(t *testing.T) {
	const here, there = "127.0.0.1:1", "10.1.0.9:1"
	handler := (&HTTP{cfg: httpConfig()}).handler()
	for _, c := range []struct {
		from, host, origin, site string
		metrics, page, api       int
	}{
		{here, "localhost:6690", "http://localhost:6690", "same-origin", 200, 200, 200},
		{"[::1]:1", "[::1]:6690", "", "none", 200, 200, 200},
		{there, "10.1.0.2:6690", "", "", 200, 404, 404},
		{there, "WEB1.test.", "", "", 200, 404, 404},
		{there, "localhost", "", "", 200, 404, 404},
		{here, "", "", "", 403, 403, 403},
		{here, "localhost.evil.example", "", "", 403, 403, 403},
		{here, "127.0.0.1.evil.example:6690", "", "", 403, 403, 403},
		{here, "localhost:6690", "http://localhost:6691", "", 403, 403, 403},
		{here, "localhost:6690", "null", "", 403, 403, 403},
		{here, "localhost:6690", "", "cross-site", 200, 200, 403},
		{here, "localhost:6690", "", "same-site", 200, 200, 403},
	} {
		for path, want := range map[string]int{
			"/metrics": c.metrics, "/healthz": c.metrics, "/readyz": c.metrics, "/": c.page, "/api/state": c.api,
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
			r.RemoteAddr, r.Host = c.from, c.host
			r.Header = http.Header{"Origin": {c.origin}, "Sec-Fetch-Site": {c.site}}
			if handler.ServeHTTP(w, r); w.Code != want {
				t.Errorf("%+v: %s answered %d", c, path, w.Code)
			}
		}
	}
}

func TestHTTPHealth(t *testing.T) {
	for _, c := range []struct {
		facts          HealthFacts
		healthy, ready int
	}{
		{HealthFacts{Alive: true, Mode: formation.Learner, SilentFor: 89 * time.Second}, 200, 200},
		{HealthFacts{Alive: true, Mode: formation.Learner, SilentFor: 90 * time.Second}, 200, 503},
		{HealthFacts{Alive: true, Mode: formation.Voter, SilentFor: time.Hour}, 200, 503},
		{HealthFacts{Alive: true, Mode: formation.Pending, SilentFor: time.Hour}, 200, 200},
		{HealthFacts{Mode: formation.Solitary}, 503, 200},
	} {
		h := &HTTP{cfg: httpConfig()}
		h.cfg.Health = func() HealthFacts { return c.facts }
		for path, want := range map[string]int{"/healthz": c.healthy, "/readyz": c.ready} {
			w := httptest.NewRecorder()
			h.handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
			if w.Code != want {
				t.Errorf("%+v: %s answered %d", c.facts, path, w.Code)
			}
		}
	}
}

func TestHTTPAnswersDespiteHalfSentRequests(t *testing.T) {
	h := StartHTTP(httpConfig())
	defer h.Close()
	halves := []string{"", "GET / HTTP/1.1\r\nX: ", "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{"}
	for i := range maxHTTPConns + 10 {
		conn, err := net.Dial("tcp", h.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, halves[i%len(halves)])
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Get("http://" + h.Addr() + "/readyz")
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatal(answer, err)
	}
	answer.Body.Close()
}

type trackedConn struct {
	net.Conn
	host   byte
	closed bool
}

func (c *trackedConn) Close() error         { c.closed = true; return nil }
func (c *trackedConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host)} }

func TestHTTPFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	evicted := 0
	limit := &connLimit{evicted: func() { evicted++ }}
	scraper, oldest := &trackedConn{host: 1}, &trackedConn{host: 2}
	limit.track(scraper, http.StateNew)
	limit.track(oldest, http.StateNew)
	for range maxHTTPConns {
		limit.track(&trackedConn{host: 2}, http.StateNew)
	}
	if scraper.closed || !oldest.closed || evicted != 2 {
		t.Errorf("scraper closed: %v, oldest closed: %v, evicted: %d", scraper.closed, oldest.closed, evicted)
	}
}

// quietListener accepts nothing until it is closed.
type quietListener struct {
	closed chan struct{}
	once   sync.Once
}

func (l *quietListener) Accept() (net.Conn, error) { <-l.closed; return nil, net.ErrClosed }
func (l *quietListener) Close() error              { l.once.Do(func() { close(l.closed) }); return nil }
func (l *quietListener) Addr() net.Addr            { return &net.TCPAddr{Port: 6690} }

func TestHTTPRetriesAnAddressInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		cfg := httpConfig()
		cfg.Listen = func(string) (net.Listener, error) {
			if attempts.Add(1) == 1 {
				return nil, syscall.EADDRINUSE
			}
			return &quietListener{closed: make(chan struct{})}, nil
		}
		h := StartHTTP(cfg)
		defer h.Close()
		if !cfg.Board.Raised(conditions.AdminEndpointOff) || h.Addr() != "" {
			t.Error("the failure was not reported")
		}
		time.Sleep(httpRetry + time.Second)
		if cfg.Board.Raised(conditions.AdminEndpointOff) || h.Addr() == "" {
			t.Error("the address was not retried")
		}
	})
}
