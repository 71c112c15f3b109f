package transport

// A connection must notice when the other machine is gone. By default the kernel does that with frequent TCP
// keep-alive probes, which cost 54 MB a month. That is too much for a metered link, so a session can be made quiet.
// The session between a learner and a voter is quiet. The learner calls SendKeepAlive, and the voter PingIfSilent.
//
// Session.Suspect pings the peer in the background, and closes the session if the peer does not answer.

import (
	"net"
	"syscall"
	"time"
)

const (
	// KeepAliveEvery is how often to call SendKeepAlive. It is a third of four minutes, after which strict NAT routers
	// forget an idle TCP connection.
	KeepAliveEvery = 80 * time.Second
	// silenceLimit is how long PingIfSilent waits for a frame. It allows for a keep-alive that is late.
	silenceLimit = KeepAliveEvery + 10*time.Second
	// relaySilenceLimit is how long SendKeepAlive trusts TCP without a proxy. It is long, to save traffic.
	relaySilenceLimit = 15 * time.Minute

	probeIdle = DeadPeerTimeout / 2 // before the kernel's first probe
	// quietProbeIdle replaces probeIdle on a quiet session. The kernel probes only if the keep-alives have stopped.
	quietProbeIdle = 2 * time.Minute
	probeCount     = 5
)

// SetQuiet turns the kernel's frequent probes off, or on again. Data that is sent still times out after
// DeadPeerTimeout. Both ends must call SetQuiet, because each kernel sends its own probes.
func (s *Session) SetQuiet(quiet bool) {
	wasQuiet := s.quiet.Swap(quiet)
	if wasQuiet == quiet {
		return
	}
	if quiet {
		probeAfter(s.socket, quietProbeIdle)
	} else {
		probeAfter(s.socket, probeIdle)
	}
}

// SendKeepAlive shows the peer that this process runs. It sends a frame without data, which needs no reply.
// If the peer's kernel does not acknowledge the frame, the session ends after DeadPeerTimeout.
//
// A proxy acknowledges the frame even if the peer is gone. So a silent peer behind a proxy gets a ping instead, which
// the peer itself must answer. Here the peer counts as silent after half of the time between two keep-alives.
// Any other session may pass a relay that this machine does not know of, so it gets that ping after relaySilenceLimit.
func (s *Session) SendKeepAlive() {
	limit := relaySilenceLimit
	if s.proxied {
		limit = KeepAliveEvery / 2
	}
	if s.silence() >= limit {
		s.Suspect()
		return
	}
	s.mux.send(frame{kind: frameData}) // It belongs to no stream, so the peer only notes its arrival.
}

// silence returns the time since the peer's latest frame.
func (s *Session) silence() time.Duration {
	sessionAge := time.Since(s.opened)
	ageAtLatestFrame := time.Duration(s.heardAfter.Load())
	return sessionAge - ageAtLatestFrame
}

// PingIfSilent pings a peer that has sent nothing for silenceLimit. If the ping gets no answer, the session is closed.
func (s *Session) PingIfSilent() {
	if s.silence() >= silenceLimit {
		s.Suspect()
	}
}

// enableKeepAlive makes the kernel enforce DeadPeerTimeout, so that an idle connection never wakes this process.
// If a system lacks an option, its own longer timeout applies.
func enableKeepAlive(conn net.Conn) {
	probeAfter(conn, probeIdle)

	// Keep-alive probes are not sent while data is unacknowledged, so retransmissions need their own timeout.
	limitRetransmits(conn, DeadPeerTimeout)
}

// limitRetransmits makes the kernel close a connection whose data stays unacknowledged for the timeout.
func limitRetransmits(conn net.Conn, timeout time.Duration) {
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { _ = setRetransmitTimeout(fd, timeout) })
		}
	}
}

// prober is a TCP connection, real or simulated.
type prober interface {
	SetKeepAliveConfig(net.KeepAliveConfig) error
}

// probeAfter makes the kernel probe a connection that has been idle for the given time.
func probeAfter(conn net.Conn, idle time.Duration) {
	if socket, ok := conn.(prober); ok {
		// After probeIdle, the probes fill the rest of DeadPeerTimeout. A quiet session uses the same interval.
		const interval = (DeadPeerTimeout - probeIdle) / probeCount
		config := net.KeepAliveConfig{Enable: true, Idle: idle, Interval: interval, Count: probeCount}
		_ = socket.SetKeepAliveConfig(config)
	}
}
