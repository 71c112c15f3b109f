package helper

import (
	"bytes"
	"crypto/x509"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/provision/certs"
)

// This file keeps a CA's private key on the voter that has run the helper. Many tools put that key into the same file
// as the CA's certificate, so a helper can print it by mistake.

// refuseCAKey returns an error that names the part of the answer with a CA's key.
// Other keys may be anywhere but in "ca" and "certificate", which are public.
func (a *Answer) refuseCAKey() error {
	const fix = "so the answer was not sent. Let the helper print only certificates there, as \"openssl x509\" does"
	switch {
	case hasKey(a.CA):
		return errorf(reasonInvalid, `"ca" has a private key, %s`, fix)
	case hasKey(a.Certificate):
		return errorf(reasonInvalid, `"certificate" has a private key, %s. A machine's own key belongs in "key"`, fix)
	}

	parts := a.otherTexts()
	var authorities []*x509.Certificate
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		if !slices.ContainsFunc(parts[name], hasKey) {
			continue
		}
		if authorities == nil {
			authorities = a.authorities(parts)
		}
		if slices.ContainsFunc(authorities, certs.Read(parts[name]...).HasKeyOf) {
			return errorf(reasonInvalid, "%.128q has the private key of the CA, so the answer was not sent. "+
				"Remove that key from the helper's answer", name)
		}
	}
	return nil
}

// hasKey also finds a key that is encrypted, cut off, or of an unknown kind.
func hasKey(text string) bool { return strings.Contains(text, "PRIVATE KEY-----") }

// otherTexts returns the answer's values, except "ca" and "certificate", by the name of their setting or file.
func (a *Answer) otherTexts() map[string][]string {
	parts := map[string][]string{"key": {a.Key}, "msg": {a.Msg}, "server_claims": {string(a.ServerClaims)}}
	for _, values := range []map[string]string{a.Configuration, a.ActionPolicies, a.OPAPolicies} {
		for name, value := range values {
			parts[name] = append(parts[name], value)
		}
	}
	for name, file := range a.Pace.Files {
		parts[name] = append(parts[name], file.Text)
	}
	return parts
}

// authorities returns the certificates whose keys no machine may get: the issuer of its certificate, and the CAs in
// "ca" and "certificate". Any other CA may be the machine's own.
func (a *Answer) authorities(parts map[string][]string) []*x509.Certificate {
	// "openssl req -x509" marks a server's self-signed certificate as a CA. Only its names show that it is none.
	found := slices.DeleteFunc(certs.Find(a.CA, a.Certificate), func(c *x509.Certificate) bool {
		return !certs.IsCA(c) || len(c.DNSNames) > 0 || len(c.IPAddresses) > 0
	})
	chain := certs.Find(a.Certificate)
	if len(chain) == 0 {
		return found
	}

	own := chain[0]
	texts := slices.Concat(slices.Collect(maps.Values(parts))...)
	for _, c := range certs.Find(append(texts, a.CA, a.Certificate)...) {
		if certs.HasIssued(c, own) {
			found = append(found, c)
		}
	}
	return slices.DeleteFunc(found, func(c *x509.Certificate) bool {
		return bytes.Equal(c.RawSubjectPublicKeyInfo, own.RawSubjectPublicKeyInfo)
	})
}
