package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// ifTypePropVirtual is the interface type of most VPN adapters.
const ifTypePropVirtual = 53

func setReuse(fd uintptr) error {
	return windows.SetsockoptInt(windows.Handle(fd), windows.SOL_SOCKET, windows.SO_REUSEADDR, 1)
}

func setRetransmitTimeout(fd uintptr, d time.Duration) error {
	return windows.SetsockoptInt(windows.Handle(fd), windows.IPPROTO_TCP, windows.TCP_MAXRT, int(d.Seconds()))
}

// WatchLinks calls changed when an address or a route changes, until ctx ends. changed must not block.
// Do not call it in a loop: Go never frees a Windows callback.
func WatchLinks(ctx context.Context, changed func()) error {
	callback := windows.NewCallback(func(_, _, _ uintptr) uintptr {
		changed()
		return 0
	})
	var addresses, routes windows.Handle
	if err := windows.NotifyUnicastIpAddressChange(windows.AF_UNSPEC, callback, nil, false, &addresses); err != nil {
		return fmt.Errorf("watch addresses: %w", err)
	}
	defer windows.CancelMibChangeNotify2(addresses)
	if err := windows.NotifyRouteChange2(windows.AF_UNSPEC, callback, nil, false, &routes); err != nil {
		return fmt.Errorf("watch routes: %w", err)
	}
	defer windows.CancelMibChangeNotify2(routes)
	<-ctx.Done()
	return nil
}

// adapters returns the head of the list of adapters, or nil.
func adapters() (*windows.IpAdapterAddresses, error) {
	const flags = windows.GAA_FLAG_SKIP_ANYCAST | windows.GAA_FLAG_SKIP_MULTICAST | windows.GAA_FLAG_SKIP_DNS_SERVER
	for size := uint32(15000); ; {
		buffer := make([]byte, size)
		first := (*windows.IpAdapterAddresses)(unsafe.Pointer(&buffer[0]))
		switch err := windows.GetAdaptersAddresses(windows.AF_UNSPEC, flags, 0, first, &size); {
		case err == nil && size == 0, errors.Is(err, windows.ERROR_NO_DATA):
			return nil, nil
		case err == nil:
			return first, nil
		case !errors.Is(err, windows.ERROR_BUFFER_OVERFLOW) || int(size) <= len(buffer):
			return nil, err
		}
	}
}

// listLinks does not use net.Interfaces, which cannot tell VPN adapters or tentative addresses.
func listLinks() (links []link, err error) {
	first, err := adapters()
	for a := first; a != nil; a = a.Next {
		var l link
		l.Index, l.Name = int(cmp.Or(a.IfIndex, a.Ipv6IfIndex)), windows.UTF16PtrToString(a.FriendlyName)
		switch a.IfType {
		case windows.IF_TYPE_SOFTWARE_LOOPBACK:
			l.Flags = net.FlagLoopback
		case windows.IF_TYPE_PPP, windows.IF_TYPE_TUNNEL, ifTypePropVirtual:
			l.Flags = net.FlagPointToPoint
		default:
			l.Flags = net.FlagBroadcast
		}
		if a.OperStatus == windows.IfOperStatusUp {
			l.Flags |= net.FlagUp
		}

		for u := a.FirstUnicastAddress; u != nil; u = u.Next {
			addr, _ := netip.AddrFromSlice(u.Address.IP())
			prefix := netip.PrefixFrom(addr.Unmap(), int(u.OnLinkPrefixLength))
			deprecated := u.DadState == windows.IpDadStateDeprecated
			if prefix.IsValid() && (deprecated || u.DadState == windows.IpDadStatePreferred) {
				l.addrs = append(l.addrs, linkAddr{prefix: prefix, secondary: deprecated})
			}
		}
		links = append(links, l)
	}
	return links, err
}

// defaultRoutes adds the metrics of route and interface, as Windows does.
func defaultRoutes() (routes []defaultRoute) {
	var table *windows.MibIpForwardTable2
	if windows.GetIpForwardTable2(windows.AF_UNSPEC, &table) != nil {
		return nil
	}
	defer windows.FreeMibTable(unsafe.Pointer(table))

	for a, _ := adapters(); a != nil; a = a.Next {
		for _, r := range table.Rows() {
			if r.InterfaceLuid != a.Luid || r.DestinationPrefix.PrefixLength != 0 || r.Loopback != 0 {
				continue
			}
			metric := uint64(r.Metric + a.Ipv4Metric)
			if r.DestinationPrefix.Prefix.Family == windows.AF_INET6 {
				metric = ipv6Metric + uint64(r.Metric+a.Ipv6Metric)
			}
			routes = append(routes, defaultRoute{windows.UTF16PtrToString(a.FriendlyName), metric})
		}
	}
	return routes
}

// searchDomains returns the DNS suffixes in the order in which Windows tries them.
func searchDomains() []string {
	var ofDefaultLink, ofOthers []string
	_, defaultLink, _ := CurrentInterfaces(InterfaceRules{})
	for a, _ := adapters(); a != nil; a = a.Next {
		suffix := windows.UTF16PtrToString(a.DnsSuffix)
		if windows.UTF16PtrToString(a.FriendlyName) == defaultLink {
			ofDefaultLink = append(ofDefaultLink, suffix)
		} else if a.OperStatus == windows.IfOperStatusUp {
			ofOthers = append(ofOthers, suffix)
		}
	}
	const parameters = `SYSTEM\CurrentControlSet\Services\Tcpip\Parameters`
	return slices.Concat(
		registryList(`SOFTWARE\Policies\Microsoft\Windows NT\DNSClient`, "SearchList"),
		registryList(parameters, "SearchList"),
		registryList(parameters, "Domain"),
		ofDefaultLink, ofOthers)
}

// registryList reads a value whose items are separated by commas or spaces.
func registryList(path, name string) []string {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, path, registry.QUERY_VALUE)
	if err != nil {
		return nil
	}
	defer key.Close()
	text, _, _ := key.GetStringValue(name)
	return strings.Fields(strings.ReplaceAll(text, ",", " "))
}
