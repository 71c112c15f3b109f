package netsim

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"pace-node/internal/transport"
)

// half is one direction of a connection. Everything in it is guarded by the Net's mutex.
type half struct {
	cond sync.Cond
	buf  []byte
	fin  bool // the writer closed
	dead bool // the reader closed: what is written goes nowhere

	inTransit int // how many bytes at the end of buf have not arrived yet
}

func newHalf(mu *sync.Mutex) *half {
	h := &half{}
	h.cond.L = mu
	return h
}

// streamConn is one end of a connection.
type streamConn struct {
	net           *Net
	local, remote netip.AddrPort
	in, out       *half
	peer          *streamConn
	err           error // set once: closed here, or reset
	peerOff       bool  // the other machine lost its power
	read, write   streamDeadline
	peerForgot    bool           // the other end timed out or restarted, and answers any packet with a reset
	keepAlive     streamDeadline // runs while the peer is unreachable
	idleTimeout   time.Duration  // see SetKeepAliveConfig
}

// streamDeadline is a deadline, and the timer that wakes a blocked call.
type streamDeadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *streamDeadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

// unreachable reports whether the peer is off, partitioned or has lost the connection. The caller holds net.mu.
func (c *streamConn) unreachable() bool {
	return c.peerOff || c.peerForgot || c.net.apart(c.local.Addr(), c.remote.Addr())
}

// SetKeepAliveConfig is like that of net.TCPConn. The default is to give up after transport.DeadPeerTimeout.
func (c *streamConn) SetKeepAliveConfig(config net.KeepAliveConfig) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.idleTimeout = config.Idle + time.Duration(config.Count)*config.Interval
	c.updateKeepAlive()
	return nil
}

// updateKeepAlive imitates how the kernel notices a lost peer. The caller holds net.mu.
// An end that sends data or frequent probes notices it soon. A quiet end notices nothing until its idleTimeout.
func (c *streamConn) updateKeepAlive() {
	timeout := c.idleTimeout
	sends := len(c.out.buf) > 0 || timeout <= transport.DeadPeerTimeout
	if sends {
		timeout = transport.DeadPeerTimeout
	}

	switch due := time.Now().Add(timeout); {
	case !c.unreachable():
		c.keepAlive.stop()
		c.keepAlive = streamDeadline{}
	case sends && c.peerForgot && !c.net.apart(c.local.Addr(), c.remote.Addr()):
		c.fail(syscall.ECONNRESET)
	case c.keepAlive.timer == nil || due.Before(c.keepAlive.at):
		c.keepAlive.stop()
		c.keepAlive = streamDeadline{at: due, timer: time.AfterFunc(timeout, c.timeOut)}
	}
}

func (c *streamConn) timeOut() {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.fail(syscall.ETIMEDOUT)
	c.peer.peerForgot = true
	if c.peer.err == nil {
		c.peer.updateKeepAlive()
	}
}

// fail closes this end with err. The caller holds net.mu.
func (c *streamConn) fail(err error) {
	if c.err != nil {
		return
	}
	c.err = err
	delete(c.net.conns, c)
	c.read.stop()
	c.write.stop()
	c.in.cond.Broadcast()
	c.out.cond.Broadcast()
}

func (d *streamDeadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

func (c *streamConn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for {
		switch {
		case c.err != nil:
			return 0, opError("read", c.local, c.remote, c.err)
		case c.read.passed():
			return 0, opError("read", c.local, c.remote, os.ErrDeadlineExceeded)
		case len(b) == 0:
			return 0, nil
		case c.unreachable(), c.net.frozen[c.local.Addr()], c.net.frozen[c.remote.Addr()]:
		case len(c.in.buf) > c.in.inTransit:
			n := copy(b, c.in.buf[:len(c.in.buf)-c.in.inTransit])
			if c.in.buf = c.in.buf[n:]; len(c.in.buf) == 0 {
				c.in.buf = nil // frees the array
			}
			c.in.cond.Broadcast()
			return n, nil
		case c.in.fin && len(c.in.buf) == 0:
			return 0, io.EOF
		}
		c.in.cond.Wait()
	}
}

// Write blocks while the buffer is full.
func (c *streamConn) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for n := 0; ; {
		if n > 0 && c.err == nil {
			c.updateKeepAlive()
		}
		switch {
		case c.err != nil:
			return n, opError("write", c.local, c.remote, c.err)
		case c.write.passed():
			return n, opError("write", c.local, c.remote, os.ErrDeadlineExceeded)
		case n == len(b):
			return n, nil
		case c.out.dead && !c.unreachable():
			return n, opError("write", c.local, c.remote, os.NewSyscallError("write", syscall.EPIPE))
		}
		if room := min(c.net.buffer-len(c.out.buf), len(b)-n); room > 0 {
			c.out.buf = append(c.out.buf, b[n:n+room]...)
			n += room
			c.transmit(room)
			c.out.cond.Broadcast()
			continue
		}
		c.out.cond.Wait()
	}
}

// Close implements net.Conn. What was written is still delivered; what was not read is lost.
func (c *streamConn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.err != nil {
		if c.err == net.ErrClosed {
			return opError("close", c.local, c.remote, net.ErrClosed)
		}
		c.err = net.ErrClosed
		return nil
	}
	c.fail(net.ErrClosed)
	c.onArrival(0, func() {
		c.out.fin, c.in.dead = true, true
		c.in.buf = nil
	})
	c.in.cond.Broadcast()
	c.out.cond.Broadcast()
	return nil
}

// CloseWrite is like that of net.TCPConn.
func (c *streamConn) CloseWrite() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.onArrival(0, func() { c.out.fin = true })
	c.out.cond.Broadcast()
	return nil
}

func (c *streamConn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

func (c *streamConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *streamConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *streamConn) SetReadDeadline(t time.Time) error { return c.arm(&c.read, c.in, t) }

func (c *streamConn) SetWriteDeadline(t time.Time) error { return c.arm(&c.write, c.out, t) }

func (c *streamConn) arm(d *streamDeadline, h *half, t time.Time) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.err != nil {
		return opError("set", c.local, c.remote, c.err)
	}
	d.stop()
	d.at, d.timer = t, nil
	if wait := time.Until(t); !t.IsZero() && wait > 0 {
		d.timer = time.AfterFunc(wait, func() {
			c.net.mu.Lock()
			defer c.net.mu.Unlock()
			h.cond.Broadcast()
		})
	}
	h.cond.Broadcast()
	return nil
}
