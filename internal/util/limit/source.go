package limit

import "net/netip"

// Source returns the address under which a sender's requests count towards a rate limit.
// A sender must not escape the limit by changing its address. So a whole IPv6 /64 counts as one source. So do all
// loopback addresses, which any local account can use.
func Source(sender netip.Addr) netip.Addr {
	sender = sender.Unmap()
	switch {
	case sender.IsLoopback():
		return netip.AddrFrom4([4]byte{127, 0, 0, 1})
	case sender.Is4():
		return sender
	}
	return netip.PrefixFrom(sender, 64).Masked().Addr()
}
