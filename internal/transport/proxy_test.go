package transport_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"strings"
	"testing"
	"time"

	"pace-node/internal/transport"
	"pace-node/internal/transport/proxy"
)

func TestOnlyNeighboursAreDialedWithoutTheProxy(t *testing.T) {
	simulate(t, func(l *lab) {
		hub := transport.NewHub(transport.HubConfig{
			Key: key(member), Dialer: l.net.Dialer(addr(member)), Proxy: proxy.Proxy{Endpoint: "10.0.0.1:3128"},
		})
		defer hub.Close()

		_, err := hub.Dial(l.Context(), endpoint, nil)
		if _, ok := errors.AsType[*proxy.Error](err); !ok {
			l.Errorf("Dial did not try the proxy: %v", err)
		}
		_, err = hub.DialNeighbour(l.Context(), endpoint, key(server).Public())
		l.must(err)
	})
}

// inspectorCertificate is what a firewall shows when it opens TLS.
func inspectorCertificate(l *lab) tls.Certificate {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	l.must(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "Inspector"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	l.must(err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func TestOpenedTLSIsRecognized(t *testing.T) {
	for name, test := range map[string]struct {
		protocols  []string
		maxVersion uint16
		want       string
	}{
		"ignores the protocol": {want: "Inspector"},
		"echoes the protocol":  {protocols: []string{transport.ProtocolSession}, want: "Inspector"},
		"allows only HTTP":     {protocols: []string{"h2"}},
		"has only TLS 1.2":     {maxVersion: tls.VersionTLS12},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(l *lab) {
				serverName := make(chan string, 1)
				config := &tls.Config{
					Certificates: []tls.Certificate{inspectorCertificate(l)},
					NextProtos:   test.protocols, MaxVersion: test.maxVersion,
					GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
						serverName <- hello.ServerName
						return nil, nil
					},
				}
				listener := l.listen("10.0.0.9:443")
				defer listener.Close()
				go func() {
					conn, _ := listener.Accept()
					defer conn.Close()
					tls.Server(conn, config).Handshake()
				}()

				l.net.Name("fleet.test", addr(9))
				_, err := l.newHub(member, member).Dial(l.Context(), "fleet.test:443", nil)
				_, recognized := errors.AsType[*transport.ForeignTLSError](err)
				if !recognized || !strings.Contains(err.Error(), test.want) {
					l.Errorf("got %v", err)
				}
				if got := <-serverName; got != "fleet.test" {
					l.Errorf("the server name is %q", got)
				}
			})
		})
	}
}

func TestOtherFailuresDoNotBlameTLSInspection(t *testing.T) {
	simulate(t, func(l *lab) {
		silent := l.listen("10.0.0.9:443")
		defer silent.Close()
		closing := l.listen("10.0.0.9:444")
		defer closing.Close()
		go func() {
			conn, _ := closing.Accept()
			conn.Close()
		}()

		hub, otherKey := l.newHub(member, member), key(otherMember).Public()
		for _, endpoint := range []string{endpoint, "10.0.0.9:443", "10.0.0.9:444"} {
			_, err := hub.Dial(l.Context(), endpoint, &otherKey)
			if _, blamed := errors.AsType[*transport.ForeignTLSError](err); blamed || err == nil {
				l.Errorf("%s: got %v", endpoint, err)
			}
		}
	})
}

// If large packets are lost, the other node never gets the whole handshake. It closes the connection at its timeout.
func TestLateCloseIsAStall(t *testing.T) {
	for after, wantStall := range map[time.Duration]bool{0: false, 4990 * time.Millisecond: true} {
		simulate(t, func(l *lab) {
			listener := l.listen("10.0.0.9:443")
			defer listener.Close()
			go func() {
				conn, _ := listener.Accept()
				time.Sleep(after)
				conn.Close()
			}()

			_, err := l.newHub(member, member).Dial(l.Context(), "10.0.0.9:443", nil)
			if err == nil || errors.Is(err, context.DeadlineExceeded) != wantStall {
				l.Errorf("closed after %s: got %v", after, err)
			}
		})
	}
}
