package provision

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"pace-node/internal/format/wire"
)

const maxCSR = 64 << 10 // bytes; a request with a 16,384-bit key has 6 KiB

var (
	// defaultDeny has patterns for the certificate names that no machine may have. --provision-deny adds to them.
	// mcollective and choria are names from Choria, whose provisioner this package follows.
	defaultDeny = []string{"*.privileged.*", "*.mcollective", "*.choria", "*.pace"}

	oidCommonName     = asn1.ObjectIdentifier{2, 5, 4, 3}
	oidSubjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}
	// supportedNameTags are the tags of RFC 5280 for e-mail, DNS, URI and IP names.
	supportedNameTags = []int{1, 2, 6, 7}
)

// checkCSR validates a machine's certificate request before the helper sees it.
// id is the machine's id, and deny holds the patterns of --provision-deny.
func checkCSR(sent wire.CSRAnswer, id string, deny []string) error {
	if len(sent.CSR) > maxCSR || len(sent.PublicKey) > maxCSR {
		return fmt.Errorf("it is larger than %d bytes", maxCSR)
	}

	request, err := x509.ParseCertificateRequest(singlePEM(sent.CSR, "CERTIFICATE REQUEST"))
	switch {
	case err != nil:
		return errors.New("it is not one valid PEM block of type CERTIFICATE REQUEST")
	case request.CheckSignature() != nil:
		return errors.New("its signature is invalid")
	// The machine also sends its public key separately. That copy is not signed, so it must equal the request's key.
	case !bytes.Equal(singlePEM(sent.PublicKey, "PUBLIC KEY"), request.RawSubjectPublicKeyInfo):
		return errors.New("its public key does not match the one sent with it")
	}
	return checkNames(request, id, deny)
}

// singlePEM returns the content of text if that is exactly one PEM block of this kind, and otherwise nil.
// It refuses a second block, because the helper might read that block instead of the validated one.
func singlePEM(text, kind string) []byte {
	block, rest := pem.Decode([]byte(text))
	if block == nil || block.Type != kind {
		return nil
	}

	// pem.Decode skips a malformed block before the one that it returns, so count the blocks too.
	if len(bytes.TrimSpace(rest)) > 0 || strings.Count(text, "-----BEGIN") > 1 {
		return nil
	}
	return block.Bytes
}

// checkNames requires the machine's id as the only common name, and no name that is denied.
func checkNames(request *x509.CertificateRequest, id string, deny []string) error {
	commonNames := 0
	for _, name := range request.Subject.Names {
		if name.Type.Equal(oidCommonName) {
			commonNames++
		}
	}
	if commonNames != 1 || request.Subject.CommonName != id {
		return fmt.Errorf("its only common name must be the machine's id %q", id)
	}

	for _, extension := range request.Extensions {
		if extension.Id.Equal(oidSubjectAltName) && !supportedNames(extension.Value) {
			return errors.New("it asks for an unsupported kind of name")
		}
	}
	names := namesOf(request.Subject, request.DNSNames, request.EmailAddresses, request.IPAddresses, request.URIs)
	return checkDenied(names, deny)
}

// namesOf returns all names of a certificate, or of a request for one.
func namesOf(subject pkix.Name, hosts, emails []string, ips []net.IP, uris []*url.URL) []string {
	names := slices.Concat(hosts, emails)
	for _, name := range subject.Names {
		if name.Type.Equal(oidCommonName) {
			names = append(names, fmt.Sprint(name.Value))
		}
	}
	for _, ip := range ips {
		names = append(names, ip.String())
	}
	for _, uri := range uris {
		names = append(names, uri.String(), uri.Hostname()) // With the host, *.pace also denies https://a.pace/path.
	}
	return names
}

// checkDenied returns an error if defaultDeny, or one of the patterns in deny, matches one of the names.
func checkDenied(names, deny []string) error {
	for _, pattern := range slices.Concat(defaultDeny, deny) {
		// A pattern matches a whole name, in any case, with or without a final dot.
		// The flag s lets "*" match a line break too, so that a name cannot use one to escape the pattern.
		expression := strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `.*`) // Only "*" is a wildcard.
		// A certificate for *.lab.test is valid for admin.lab.test too.
		if _, domain, found := strings.Cut(pattern, "."); found {
			expression += "|" + regexp.QuoteMeta("*."+domain)
		}
		denied, err := regexp.Compile(`(?is)^(?:` + expression + `)\.?$`)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(names, denied.MatchString); i >= 0 {
			return fmt.Errorf("it has the name %.128q, which the pattern %q denies (--provision-deny)",
				names[i], pattern)
		}
	}
	return nil
}

// supportedNames reports whether package x509 parses all of these alternative names.
// That package silently skips other kinds of name, so checkDenied would not see them.
func supportedNames(der []byte) bool {
	var names []asn1.RawValue
	if rest, err := asn1.Unmarshal(der, &names); err != nil || len(rest) > 0 {
		return false
	}

	for _, name := range names {
		simple := name.Class == asn1.ClassContextSpecific && !name.IsCompound
		if !simple || !slices.Contains(supportedNameTags, name.Tag) {
			return false
		}
	}
	return true
}
