package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/async"
	"pace-node/internal/util/limit"
)

// Dialer is like net.Dialer.DialContext.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// port accepts and dials the TLS connections of one TCP port. Hub and RaftLayer are built on it.
type port struct {
	tls        *tls.Config
	dialer     Dialer
	log        *limit.Log
	handshakes *pool               // limits the inbound handshakes in progress
	refused    func(reason string) // optional: counts refusals

	ctx      context.Context
	cancel   context.CancelCauseFunc
	starting sync.Mutex // keeps spawn from starting a goroutine once stop waits for them
	running  sync.WaitGroup
}

func newPort(config *tls.Config, dialer Dialer, logger *slog.Logger, refused func(string), handshakes int) *port {
	if dialer == nil {
		dialer = new(net.Dialer).DialContext
	}

	p := &port{
		tls:        config,
		dialer:     dialer,
		log:        limit.NewLog(logger),
		handshakes: newPool(handshakes),
		refused:    refused,
	}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p
}

// spawn runs f on a goroutine that stop waits for. It returns false after stop.
func (p *port) spawn(f func()) bool {
	p.starting.Lock()
	defer p.starting.Unlock()
	if p.ctx.Err() != nil {
		return false
	}
	p.running.Go(f)
	return true
}

func (p *port) stop() {
	p.starting.Lock()
	p.cancel(ErrClosed)
	p.starting.Unlock()
	p.running.Wait()
}

// inboundHandler takes over an inbound connection whose peer has proven its key. It must return when ctx ends.
// If it returns an error, the port closes the connection.
type inboundHandler func(ctx context.Context, conn keyConn) error

// serve accepts connections until the listener is closed. If the port stops, it closes the listener and returns nil.
func (p *port) serve(listener net.Listener, handleInbound inboundHandler) error {
	closeOnStop := func() {
		<-p.ctx.Done()
		listener.Close()
	}
	if !p.spawn(closeOnStop) {
		listener.Close()
	}

	failures := 0
	for {
		conn, err := listener.Accept()
		switch {
		case err == nil:
			failures = 0
			if !p.spawn(func() { p.accept(conn, handleInbound) }) {
				conn.Close()
			}
		case p.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default: // such as too many open files
			failures++
			p.log.Warn("accept", "Cannot accept a connection. Retrying",
				"listener", listener.Addr().String(), "error", err)
			async.Sleep(p.ctx, socketBackoff.Delay(failures))
		}
	}
}

func (p *port) accept(raw net.Conn, handleInbound inboundHandler) {
	if err := p.authenticate(raw, handleInbound); err != nil {
		p.recordRefusal(addrPort(raw.RemoteAddr()), err)
		raw.Close()
	}
}

// authenticate runs the TLS handshake and then handleInbound. Both together must end within handshakeTimeout.
//
// Meanwhile the connection holds one of the limited slots in p.handshakes. If all slots are taken, a newer connection
// may evict this one, which cancels ctx. The refuse… constants are errors that say why a connection was refused.
func (p *port) authenticate(raw net.Conn, handleInbound inboundHandler) error {
	ctx, evict := context.WithCancelCause(p.ctx)
	defer evict(nil)
	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, refuseHandshakeLate)
	defer cancel()

	source := limit.Source(addrPort(raw.RemoteAddr()).Addr())
	held := &slot{source: source, evict: func() { evict(refuseHandshakesFull) }}
	if !p.handshakes.add(held) {
		return refuseHandshakesFull
	}
	defer p.handshakes.remove(held)

	conn, err := handshake(ctx, raw, tls.Server, p.tls)
	if _, isSilent := errors.AsType[silenceError](err); isSilent && ctx.Err() == nil {
		return err // The client has only tested the port, as Hub.TryTCP does. That is no refusal.
	}
	if err != nil {
		return causeOr(ctx, fmt.Errorf("%w: %w", refuseHandshake, err))
	}
	return handleInbound(ctx, conn)
}

// opener opens the TCP connection for an endpoint.
type opener func(ctx context.Context, endpoint string) (net.Conn, error)

func (p *port) openDirectly(ctx context.Context, endpoint string) (net.Conn, error) {
	return p.dialer(ctx, "tcp", endpoint)
}

// dialWith connects to endpoint with open. It then runs the TLS handshake for the application protocol alpn.
// The peer must have the key want, unless that is nil.
func (p *port) dialWith(ctx context.Context, open opener, alpn, endpoint string,
	want *identity.PublicKey) (keyConn, error) {
	if !wire.ValidEndpoint(endpoint) {
		return keyConn{}, fmt.Errorf("dial %q: not a host:port", endpoint)
	}

	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	unwatch := context.AfterFunc(p.ctx, cancel)
	defer unwatch()

	raw, err := open(ctx, endpoint)
	if err != nil {
		// If the port has stopped, report ErrClosed instead of the cancelled dial.
		return keyConn{}, fmt.Errorf("dial %s: %w", endpoint, causeOr(p.ctx, err))
	}

	ctx, cancelHandshake := context.WithTimeout(ctx, handshakeTimeout)
	defer cancelHandshake()

	config := p.tls.Clone()
	config.NextProtos = []string{alpn}
	config.VerifyConnection = verifyServer(want)
	config.ServerName, _, _ = net.SplitHostPort(endpoint) // Firewalls and port forwards may choose by that name.
	began := time.Now()
	conn, err := handshake(ctx, raw, tls.Client, config)
	if err != nil {
		if _, wrongKey := errors.AsType[*PeerKeyError](err); wrongKey {
			p.recordWrongKey(ctx, addrPort(raw.RemoteAddr()))
		}
		raw.Close()
		err = explainHandshake(err, time.Since(began))
		return keyConn{}, fmt.Errorf("dial %s: handshake: %w", endpoint, causeOr(p.ctx, err))
	}
	return conn, nil
}

type noKeyWarning struct{}

// WithoutKeyWarning returns a context for dialing an address that another node may have by now.
// A peer with the wrong key is still refused and counted, but not logged.
func WithoutKeyWarning(ctx context.Context) context.Context {
	return context.WithValue(ctx, noKeyWarning{}, true)
}

// recordWrongKey records that a dial has reached a peer with an unexpected key.
func (p *port) recordWrongKey(ctx context.Context, remote netip.AddrPort) {
	if ctx.Value(noKeyWarning{}) == nil {
		p.recordRefusal(remote, refusePeerKey)
	} else if p.refused != nil {
		p.refused(string(refusePeerKey))
	}
}

// recordRefusal counts and logs err, if it wraps one of the refuse… constants. It does not close the connection.
func (p *port) recordRefusal(remote netip.AddrPort, err error) {
	reason, ok := errors.AsType[refusal](err)
	if !ok || p.ctx.Err() != nil {
		return
	}

	if p.refused != nil {
		p.refused(string(reason))
	}
	if errors.Is(err, io.EOF) { // Do not log a client that only checks the port, such as pacectl doctor HOST.
		return
	}

	p.log.Warn(string(reason), "Refused a connection", "reason", string(reason), "source", remote.Addr().String(),
		"protocol", p.tls.NextProtos[0], "why", wire.Printable(err.Error()))
}

// causeOr returns why ctx ended, or err if it has not.
func causeOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// addrPort converts a TCP or UDP address.
func addrPort(addr net.Addr) netip.AddrPort {
	if ip, ok := addr.(interface{ AddrPort() netip.AddrPort }); ok {
		return unmap(ip.AddrPort())
	}
	return netip.AddrPort{}
}

// unmap turns an IPv4-mapped IPv6 address, such as ::ffff:192.0.2.1, into the IPv4 address.
func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }
