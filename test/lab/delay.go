//go:build linux

package lab

import (
	"errors"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// This file makes a link with a delay. Not every kernel has tc's netem, so this process holds each packet back.
// A relay for TCP connections would not do: it acknowledges at once, so the sender's TCP would not see the delay.

const (
	// delayedMTU is large, because each packet costs this process a read and a write.
	delayedMTU = "9000"
	// maxDelayedPackets is how many packets are on their way in each direction at most.
	maxDelayedPackets = 10_000
)

// DistantHost returns a host at 10.3.0.2, and connects it to a new interface wan0 of the router.
// A packet takes half of roundTrip in each direction.
func DistantHost(router *Host, roundTrip time.Duration) *Host {
	router.t.Helper()
	distant := NewHost(router.t)
	distant.Addr = "10.3.0.2"

	nearEnd := router.openTap("wan0", "10.3.255.254/16")
	farEnd := distant.openTap("eth0", distant.Addr+"/16")
	go delayPackets(nearEnd, farEnd, roundTrip/2)
	go delayPackets(farEnd, nearEnd, roundTrip/2)

	distant.IP("route add default via 10.3.255.254")
	return distant
}

// openTap gives the host a new interface. Each read of the result returns a packet that the host has sent there.
func (h *Host) openTap(name, prefix string) (tap *os.File) {
	h.t.Helper()
	request, err := unix.NewIfreq(name)
	Check(h.t, err)
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)

	Check(h.t, h.Do(func() error {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return os.NewSyscallError("open /dev/net/tun", err)
		}
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		tap = os.NewFile(uintptr(fd), name)
		return nil
	}))
	h.t.Cleanup(func() { tap.Close() })

	h.IP("addr add "+prefix+" brd + dev "+name, "link set "+name+" up mtu "+delayedMTU)
	return tap
}

// delayPackets passes each packet on after the delay, until from is closed.
func delayPackets(from, to *os.File, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	onTheWay := make(chan packet, maxDelayedPackets)
	defer close(onTheWay)

	go func() {
		for p := range onTheWay {
			time.Sleep(time.Until(p.due))
			to.Write(p.data) // If that fails, the packet is lost, as on any network.
		}
	}()

	buffer := make([]byte, 64<<10)
	for {
		size, err := from.Read(buffer)
		if err != nil {
			return
		}
		onTheWay <- packet{data: slices.Clone(buffer[:size]), due: time.Now().Add(delay)}
	}
}
