package provision

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"net"
	"net/url"
	"strings"
	"testing"

	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/queue"
)

func toPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// newCSR returns the request of an honest node, with what the template adds to it.
func newCSR(id string, template x509.CertificateRequest) wire.CSRAnswer {
	public, key, _ := ed25519.GenerateKey(nil)
	template.Subject.CommonName = id
	template.DNSNames = append(template.DNSNames, id)
	return wire.CSRAnswer{
		CSR:       toPEM("CERTIFICATE REQUEST", must(x509.CreateCertificateRequest(rand.Reader, &template, key))),
		PublicKey: toPEM("PUBLIC KEY", must(x509.MarshalPKIXPublicKey(public))),
	}
}

func TestAValidCSRDoesNotCoverAnother(t *testing.T) {
	l := &leader{Service: &Service{}}
	honest := newCSR("a", x509.CertificateRequest{})
	greedy := newCSR("a", x509.CertificateRequest{DNSNames: []string{"b"}})
	for range 2 {
		equal(t, l.checkRequest(honest, "a"), nil)
		equal(t, l.checkRequest(honest, "b") != nil, true)
		equal(t, l.checkRequest(greedy, "a") != nil, true)
		equal(t, l.checkRequest(wire.CSRAnswer{CSR: honest.CSR, PublicKey: greedy.PublicKey}, "a") != nil, true)
	}
}

func TestCSRAsksOnlyForTheMachinesID(t *testing.T) {
	honest := newCSR("a", x509.CertificateRequest{})
	equal(t, checkCSR(honest, "a", nil), nil)
	equal(t, checkCSR(honest, "a", []string{"a"}) != nil, true)

	extension := func(number int, value ...byte) []pkix.Extension {
		return []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, number}, Value: value}}
	}
	twoNames := []pkix.AttributeTypeAndValue{{Type: oidCommonName, Value: "b"}, {Type: oidCommonName, Value: "a"}}
	// OpenSSL reads extensions from this attribute too, but package x509 does not.
	microsoftExtensions := []pkix.AttributeTypeAndValueSET{{
		Type:  asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 311, 2, 1, 14},
		Value: [][]pkix.AttributeTypeAndValue{twoNames},
	}}

	for name, template := range map[string]x509.CertificateRequest{
		"host name":           {DNSNames: []string{"bank.lab.test"}},
		"e-mail address":      {EmailAddresses: []string{"root@example.org"}},
		"IP address":          {IPAddresses: []net.IP{{10, 0, 0, 1}}},
		"URI":                 {URIs: []*url.URL{{Scheme: "spiffe", Host: "admin", Path: "/x"}}},
		"rare kind of name":   {ExtraExtensions: extension(17, 0x30, 3, 0x88, 1, 42)},
		"another common name": {Subject: pkix.Name{ExtraNames: twoNames[:1]}},
		"two common names":    {Subject: pkix.Name{ExtraNames: twoNames}},
		"organization":        {Subject: pkix.Name{Organization: []string{"system:masters"}}},
		"the rights of a CA":  {ExtraExtensions: extension(19, 0x30, 3, 1, 1, 0xff)},
		"attribute":           {Attributes: microsoftExtensions}, //nolint:staticcheck // the only way to add one
	} {
		t.Run(name, func(t *testing.T) { equal(t, checkCSR(newCSR("a", template), "a", nil) != nil, true) })
	}
}

func TestMalformedCSR(t *testing.T) {
	good, other := newCSR("a", x509.CertificateRequest{}), newCSR("a", x509.CertificateRequest{})
	forged := singlePEM(good.CSR, "CERTIFICATE REQUEST")
	forged[len(forged)-9]++
	for i, text := range []string{
		"", other.CSR, good.CSR + other.CSR, other.CSR[:80] + "\n" + good.CSR, toPEM("CERTIFICATE REQUEST", forged),
		good.CSR + strings.Repeat(" ", maxCSR), strings.ReplaceAll(other.CSR, "-", "") + good.CSR,
		strings.Replace(good.CSR, "\n", "\nName: value\n\n", 1),
	} {
		if checkCSR(wire.CSRAnswer{CSR: text, PublicKey: good.PublicKey}, "a", nil) == nil {
			t.Errorf("request %d was accepted", i)
		}
	}
}

func TestInvalidCSRNeverReachesTheHelper(t *testing.T) {
	simulate(t, config.ProvisionConfig{Default: goodAnswer}, func(t *testing.T, f *testFleet) {
		f.join("a")
		f.machines["a"].request = newCSR("b", x509.CertificateRequest{})
		f.announce("a")
		equal(t, f.expect("a", queue.StateBackingOff, 0).Stage, "csr")
	})
}

func FuzzCSR(f *testing.F) {
	good := newCSR("a", x509.CertificateRequest{})
	f.Add(singlePEM(good.CSR, "CERTIFICATE REQUEST"))
	f.Fuzz(func(t *testing.T, der []byte) {
		answer := wire.CSRAnswer{CSR: toPEM("CERTIFICATE REQUEST", der), PublicKey: good.PublicKey}
		equal(t, checkCSR(answer, "b", nil) != nil, true)
	})
}

func TestDenyPatternsAreCompiledOnce(t *testing.T) {
	equal(t, must(compileDenial("*.a")), must(compileDenial("*.a")))
	equal(t, checkDenied([]string{"m.a"}, []string{"*.a"}) != nil, true)
	equal(t, checkDenied([]string{"m.a"}, []string{"*.b"}), nil)
}
