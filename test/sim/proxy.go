package sim

import (
	"bufio"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/node"
	"pace-node/internal/transport"
	"pace-node/internal/transport/proxy"
)

// ProxyPassword is what a Proxy wants from the user kiosk.
const ProxyPassword = "sesame-4711"

// Proxy is an HTTP proxy that wants a password, and connects only to port 443.
// Like a real one, it does not probe idle connections.
type Proxy struct {
	Addr netip.Addr

	Expired atomic.Bool  // the proxy refuses ProxyPassword too
	Refused atomic.Int32 // counts the wrong logins

	sim *Sim
}

// StartProxy starts a proxy, which runs until the test ends.
func (s *Sim) StartProxy() *Proxy {
	p := &Proxy{Addr: Addr(98), sim: s}
	listener, err := s.TCP.Listen(netip.AddrPortFrom(p.Addr, 3128))
	s.Must(err)

	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() { p.serve(conn) })
		}
	})
	s.Cleanup(func() {
		s.TCP.Vanish(p.Addr)
		serving.Wait()
	})
	return p
}

// Login sets --proxy.
func (p *Proxy) Login(password string) Option {
	setting, err := proxy.Parse(fmt.Sprintf("http://kiosk:%s@%s:3128", password, p.Addr))
	p.sim.Must(err)
	return func(c *node.Config) { c.Settings.Proxy = setting }
}

// AsRelay is an Option that sends a machine's connections through p, without the knowledge of its node.
func (p *Proxy) AsRelay(c *node.Config) {
	var login node.Config
	p.Login(ProxyPassword)(&login)
	c.Network = relayed{c.Network, proxy.NewClient(login.Settings.Proxy, c.Network.Dial)}
}

type relayed struct {
	transport.Network
	relay *proxy.Client
}

func (r relayed) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return r.relay.Dial(ctx, addr)
}

func (p *Proxy) serve(client net.Conn) {
	defer client.Close()
	request, err := http.ReadRequest(bufio.NewReader(client))
	if err != nil {
		return
	}

	target, status := p.connect(request)
	fmt.Fprintf(client, "HTTP/1.1 %d %s\r\n\r\n", status, request.Header.Get("Proxy-Authorization"))
	if target == nil {
		return
	}
	defer target.Close()

	// Only the client ends the tunnel, so it must find out by itself that the target is gone.
	go io.Copy(client, target)
	io.Copy(target, client)
	io.Copy(io.Discard, client)
}

func (p *Proxy) connect(request *http.Request) (target net.Conn, status int) {
	login := "Basic " + base64.StdEncoding.EncodeToString([]byte("kiosk:"+ProxyPassword))
	if request.Header.Get("Proxy-Authorization") != login || p.Expired.Load() {
		p.Refused.Add(1)
		time.Sleep(300 * time.Millisecond) // A real proxy asks a directory server, so logins can overlap.
		return nil, http.StatusProxyAuthRequired
	}
	if request.URL.Port() != "443" {
		return nil, http.StatusForbidden
	}

	target, err := p.sim.TCP.Dialer(p.Addr)(p.sim.Context(), "tcp", request.Host)
	if err != nil {
		return nil, http.StatusBadGateway
	}
	return target, http.StatusOK
}
