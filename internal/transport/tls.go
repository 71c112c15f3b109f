package transport

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"net"
	"time"

	"pace-node/internal/format/identity"
)

// The application protocols (ALPN) of the two TCP ports. Sessions carry requests between nodes, a tunnel carries one
// ssh login, and raft is the consensus between voters.
const (
	ProtocolSession = "pace-0xfc/1"
	ProtocolTunnel  = "pace-ssh/1" // on the same port as sessions
	ProtocolRaft    = "pace-raft/1"
)

// PeerKeyError means that the machine at the dialed address has another key than expected.
type PeerKeyError struct{ Got, Want identity.PublicKey }

func (e *PeerKeyError) Error() string {
	return fmt.Sprintf("the machine that answered has key %s, not %s", e.Got, e.Want)
}

// ForeignTLSError means that the answer to a handshake did not come from a node.
// A proxy that inspects TLS always causes this error, because that proxy has the key of neither machine.
type ForeignTLSError struct{ Err error }

func (e *ForeignTLSError) Unwrap() error { return e.Err }

func (e *ForeignTLSError) Error() string {
	return fmt.Sprintf("the answer is not from pace-node (%v). Either another program has that port, or a proxy or "+
		"firewall opens TLS. That cannot work: ask the network's administrator to exempt this address from "+
		"TLS inspection", e.Err)
}

// errHungUp means that the other end has closed the connection during the handshake, well before any timeout.
var errHungUp = errors.New("something accepts the connection, and closes it at once. " +
	"That may be a firewall, a captive portal, or a port forward to a node that is not running")

// explainHandshake returns the likely cause of an outbound handshake's error. took is how long the handshake ran.
func explainHandshake(err error, took time.Duration) error {
	_, wrongKey := errors.AsType[*PeerKeyError](err)
	socketErr, ok := errors.AsType[*net.OpError](err)
	// A net.OpError normally means a bad link. The exception has the Op "remote error": the link works, and the other
	// end has refused the handshake with a TLS alert.
	linkFailed := ok && socketErr.Op != "remote error"
	ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	gaveUp := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)

	switch {
	case wrongKey, gaveUp:
		return err
	case (linkFailed || ended) && took > handshakeTimeout-time.Second:
		// The other node has the same timeout, and was first. That happens if large packets to it are lost.
		return context.DeadlineExceeded
	case linkFailed, ended:
		return errHungUp
	}
	return &ForeignTLSError{Err: err}
}

// verifyServer returns a client's check of the server's key. If the certificate is not a node's, the error names its
// issuer, which is usually a proxy that inspects TLS.
func verifyServer(want *identity.PublicKey) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		if _, err := peerKey(state); err != nil && len(state.PeerCertificates) > 0 {
			return fmt.Errorf("its certificate is from %.80q: %w", state.PeerCertificates[0].Issuer, err)
		}
		return verifyPeer(want)(state)
	}
}

// TLSConfig returns the TLS settings of a machine with the given key. The peer must have the key want, unless that is
// nil. Clients and servers use the same settings.
func TLSConfig(key identity.PrivateKey, alpn string, want *identity.PublicKey) *tls.Config {
	signer := key.Ed25519()
	never := time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) // RFC 5280's value for "does not expire"
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Unix(0, 0), NotAfter: never}

	// The certificate is self-signed, and only carries the key. Creating it fails only for the zero key.
	// The two Get functions below then return err, so every handshake fails with it.
	der, err := x509.CreateCertificate(rand.Reader, template, template, signer.Public(), signer)
	cert := &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: signer}

	// Nodes agree on the first exchange. With Go's default list, each client would also create a key for the second.
	exchanges := []tls.CurveID{tls.X25519MLKEM768, tls.CurveP384}

	return &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		CurvePreferences:            exchanges,
		NextProtos:                  []string{alpn},
		SessionTicketsDisabled:      true, // No resumption: the peer proves its key in every handshake.
		DynamicRecordSizingDisabled: true, // Small first records help only a browser, and cost system calls.
		GetCertificate:              func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert, err },
		GetClientCertificate:        func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, err },
		ClientAuth:                  tls.RequireAnyClientCert,
		InsecureSkipVerify:          true, // Only the key identifies a machine, and VerifyConnection checks it.
		VerifyConnection:            verifyPeer(want),
	}
}

// verifyPeer returns a check that the peer has a valid machine key. That key must be want, unless want is nil.
func verifyPeer(want *identity.PublicKey) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		got, err := peerKey(state)
		if err != nil {
			return err
		}
		if want != nil && got != *want {
			return &PeerKeyError{Got: got, Want: *want}
		}
		return nil
	}
}

func peerKey(state tls.ConnectionState) (key identity.PublicKey, err error) {
	// crypto/tls refuses a different protocol, but accepts a peer that names none.
	if state.NegotiatedProtocol == "" || len(state.PeerCertificates) == 0 {
		return key, errProtocol
	}

	raw, ok := state.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return key, errors.New("the certificate has no Ed25519 key")
	}
	copy(key[:], raw)
	return key, key.Check() // Check refuses weak keys, such as those for which anybody can forge a signature.
}

// keyConn is a TLS connection whose peer has proven its key.
type keyConn struct {
	*tls.Conn
	key    identity.PublicKey
	socket net.Conn // the raw connection, for socket options; NetConn returns it wrapped in a limitedConn

	proxied bool   // the other end of the socket is a proxy
	dialed  string // the endpoint that this node has dialed for a session, or "" if the peer has dialed
}

// Close skips the closing TLS alert, which blocks if the peer does not read.
func (c keyConn) Close() error { return c.NetConn().Close() }

// limitedConn reads through an io.LimitedReader.
type limitedConn struct {
	net.Conn
	reader io.LimitedReader
}

func (c *limitedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

// silenceError is the error of a handshake in which the peer has sent nothing.
type silenceError struct{ error }

func (e silenceError) Unwrap() error { return e.error }

// tlsSide is tls.Client or tls.Server.
type tlsSide func(net.Conn, *tls.Config) *tls.Conn

func handshake(ctx context.Context, raw net.Conn, side tlsSide, config *tls.Config) (keyConn, error) {
	enableKeepAlive(raw)

	// Until the peer has proven a key, limit what it can make crypto/tls buffer.
	limited := &limitedConn{Conn: raw, reader: io.LimitedReader{R: raw, N: maxHandshakeBytes}}
	conn := side(limited, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		if limited.reader.N == maxHandshakeBytes {
			err = silenceError{err}
		}
		return keyConn{}, err
	}

	limited.reader.N = math.MaxInt64 // The key is proven, so lift the limit.
	key, err := peerKey(conn.ConnectionState())
	return keyConn{Conn: conn, key: key, socket: raw}, err
}
