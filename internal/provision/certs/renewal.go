package certs

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	oidAlternativeNames = asn1.ObjectIdentifier{2, 5, 29, 17}

	// description matches the text that "openssl ca" prints before a certificate. It has the dates and the key.
	description = lazy.Regexp(`(?m)^Certificate:\r?\n(?:[ \t].*\n|\r?\n)+\z`)
)

// WithoutRenewal returns one of the set's texts without what a renewal changes. The result is only for comparisons.
//
// Of a certificate whose private key is in the set, only the issuer and the names remain. The same goes for that key.
// Any other certificate remains whole, because the machine trusts exactly that one, such as a CA's or a peer's.
func (s Set) WithoutRenewal(text string) string {
	var out strings.Builder
	done := 0
	for _, b := range scan(text) {
		if lasting := s.lastingPart(b); lasting != "" {
			before := description().ReplaceAllString(text[done:b.start], "")
			fmt.Fprintf(&out, "%s\x00%x", before, sha256.Sum256([]byte(lasting)))
			done = b.end
		}
	}
	return out.String() + text[done:]
}

// lastingPart returns what a renewal keeps of a block, or "" if the block is no part of a certificate with its key.
func (s Set) lastingPart(b block) string {
	if b.certificate != nil {
		if !s.HasKeyOf(b.certificate) {
			return ""
		}
		return "certificate " + s.issuerAndNames(b.certificate)
	}

	var uses []string
	for _, c := range s.certificates {
		if isSameKey(b.public, c.PublicKey) {
			uses = append(uses, "key of "+s.issuerAndNames(c))
		}
	}
	slices.Sort(uses)
	return strings.Join(slices.Compact(uses), "\n")
}

// issuerAndNames includes the issuer's key if that is known, because a new CA often has the name of the old one.
func (s Set) issuerAndNames(c *x509.Certificate) string {
	issuerKey := c.AuthorityKeyId
	if at := slices.IndexFunc(s.certificates, func(ca *x509.Certificate) bool { return HasIssued(ca, c) }); at >= 0 {
		issuerKey = s.certificates[at].RawSubjectPublicKeyInfo
	}
	return fmt.Sprintf("%q %x %q %q", c.Issuer, issuerKey, c.Subject, alternativeNames(c))
}

// alternativeNames returns the names in sorted order. It reads the extension, because package x509 skips some kinds.
func alternativeNames(c *x509.Certificate) (names []string) {
	for _, extension := range c.Extensions {
		if extension.Id.Equal(oidAlternativeNames) {
			var values []asn1.RawValue
			_, _ = asn1.Unmarshal(extension.Value, &values) // Package x509 has parsed these bytes already.
			for _, value := range values {
				names = append(names, string(value.FullBytes))
			}
		}
	}
	slices.Sort(names)
	return names
}
