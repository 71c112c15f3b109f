//go:build linux

package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"time"

	"pace-node/test/lab"
)

// limits measures what the machine can do without the product. The ratio of these rows shows the noise.
var limits = measurement{
	rows: []row{
		{"limit-fork", microseconds, 0}, {"limit-fsync", microseconds, 0}, {"limit-wakeup", microseconds, 0},
		{"limit-tls-handshake", microseconds, 0}, {"limit-tls-echo", microseconds, 0},
	},
	rounds: 3,
	measure: func(r *run) {
		r.repeat("limit-fork", func() error { return exec.Command("sh", "-c", ":").Run() })
		r.repeat("limit-fsync", r.syncedWriter(make([]byte, 256)))

		before := lab.UsageOf(r, os.Getpid())
		for range 50 {
			time.Sleep(2 * time.Millisecond)
		}
		after := lab.UsageOf(r, os.Getpid())
		r.add("limit-wakeup", float64(after.CPU-before.CPU)/float64(after.WakeUps-before.WakeUps))

		dial := r.echoServer()
		r.repeat("limit-tls-handshake", func() error {
			conn := dial()
			return errors.Join(echo(conn), conn.Close())
		})
		conn := dial()
		defer conn.Close()
		r.repeat("limit-tls-echo", func() error { return echo(conn) })
	},
}

// repeat records the average time of an operation.
func (r *run) repeat(name string, operation func() error) {
	count, began := 0, time.Now()
	for ; count == 0 || time.Since(began) < 50*time.Millisecond; count++ {
		lab.Check(r, operation())
	}
	r.add(name, float64(time.Since(began))/float64(count))
}

// syncedWriter returns a function that appends data to a file and waits for the disk.
func (r *run) syncedWriter(data []byte) func() error {
	file, err := os.Create(lab.TempDir(r) + "/file")
	lab.Check(r, err)
	r.Cleanup(func() { file.Close() })
	return func() error {
		_, err := file.Write(data)
		return errors.Join(err, file.Sync())
	}
}

// echoServer serves TLS on loopback. As in the product, both ends have a self-signed Ed25519 certificate.
func (r *run) echoServer() (dial func() net.Conn) {
	public, key, err := ed25519.GenerateKey(nil)
	lab.Check(r, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	lab.Check(r, err)
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true, SessionTicketsDisabled: true,
	}
	listener, err := tls.Listen("tcp4", "127.0.0.1:0", config)
	lab.Check(r, err)
	r.Cleanup(func() { listener.Close() })

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	return func() net.Conn {
		conn, err := tls.Dial("tcp4", listener.Addr().String(), config)
		lab.Check(r, err)
		return conn
	}
}

func echo(conn net.Conn) error {
	message := make([]byte, 200)
	if _, err := conn.Write(message); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, message)
	return err
}
