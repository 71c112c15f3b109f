package certs

import (
	"bytes"
	"crypto/x509"
)

// HasIssued reports whether issuer has signed c.
func HasIssued(issuer, c *x509.Certificate) bool {
	return bytes.Equal(issuer.RawSubject, c.RawIssuer) &&
		issuer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}
