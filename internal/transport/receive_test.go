package transport

import (
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
)

func TestReceiveSurvivesErrors(t *testing.T) {
	kinds := []error{
		syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EMSGSIZE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.ENETDOWN, syscall.EHOSTUNREACH, os.ErrDeadlineExceeded,
	}
	faults := make(chan error, 2*len(kinds))
	for _, kind := range kinds {
		faults <- &net.OpError{Op: "read", Err: kind}
		faults <- nil
	}
	close(faults)
	p := openLoopback(t, 0, func(c *DatagramConfig) { c.fault = func() error { return <-faults } })
	self := netip.AddrPortFrom(loopbackAddr, p.AnsweringAddr().Port())
	for i, kind := range kinds {
		for range 2 { // The first one becomes the error.
			if err := p.Send(self, netip.Addr{}, []byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		next(t, p)
		if got := p.Stats().ReceiveErrors; got != uint64(i+1) {
			t.Fatalf("after %v: %d errors counted, want %d", kind, got, i+1)
		}
	}
}
