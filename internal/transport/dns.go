package transport

import (
	"context"
	"errors"
	"net"
	"strings"

	"pace-node/internal/format/wire"
)

// SRV is a DNS service record.
type SRV = net.SRV

// LookupSRV looks up a service under this machine's DNS suffix, such as example.com. If the machine has several search
// domains, only the first usable one is tried. It is not an error if there is no suffix or no record.
func LookupSRV(ctx context.Context, service, proto string) (suffix string, records []SRV, err error) {
	suffix = firstSuffix(searchDomains())
	if suffix == "" {
		return "", nil, nil
	}

	// The final dot keeps the resolver from trying other suffixes.
	_, found, err := net.DefaultResolver.LookupSRV(ctx, service, proto, suffix+".")
	for _, record := range found {
		records = append(records, *record)
	}

	// An error that comes with records only says that other records were invalid.
	dnsErr, ok := errors.AsType[*net.DNSError](err)
	noSuchName := ok && dnsErr.IsNotFound
	if len(found) > 0 || noSuchName {
		err = nil
	}
	return suffix, records, err
}

// firstSuffix returns the first usable domain, or "".
// It skips the root domain, and "local", which belongs to multicast DNS.
func firstSuffix(domains []string) string {
	for _, domain := range domains {
		domain = strings.Trim(domain, ".")              // The root domain becomes "", which is no host name.
		isHostName := wire.ValidEndpoint(domain + ":1") // ValidEndpoint needs a port, and any port will do.
		if isHostName && !strings.EqualFold(domain, "local") {
			return domain
		}
	}
	return ""
}
