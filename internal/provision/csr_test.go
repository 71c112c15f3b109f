package provision

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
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

func newCSR(id string, template x509.CertificateRequest) wire.CSRAnswer {
	public, key, _ := ed25519.GenerateKey(nil)
	template.Subject.CommonName = id
	return wire.CSRAnswer{
		CSR:       toPEM("CERTIFICATE REQUEST", must(x509.CreateCertificateRequest(rand.Reader, &template, key))),
		PublicKey: toPEM("PUBLIC KEY", must(x509.MarshalPKIXPublicKey(public))),
	}
}

func TestCSRNames(t *testing.T) {
	deny := []string{"root@*", "10.*", "admin"}
	allowed := x509.CertificateRequest{DNSNames: []string{"a", "space", "a.pace.org", "admins"}}
	equal(t, checkCSR(newCSR("a", allowed), "a", deny), nil)

	twoNames := []pkix.AttributeTypeAndValue{{Type: oidCommonName, Value: "b"}, {Type: oidCommonName, Value: "a"}}
	registeredID := []byte{0x30, 3, 0x88, 1, 42}
	for i, template := range []x509.CertificateRequest{
		{DNSNames: []string{"a", "x.privileged.y"}},
		{DNSNames: []string{"X.PACE."}},
		{EmailAddresses: []string{"root@example.org"}},
		{IPAddresses: []net.IP{{10, 0, 0, 1}}},
		{URIs: []*url.URL{{Scheme: "spiffe", Host: "admin", Path: "/x"}}},
		{Subject: pkix.Name{ExtraNames: twoNames[:1]}},
		{Subject: pkix.Name{ExtraNames: twoNames}},
		{ExtraExtensions: []pkix.Extension{{Id: oidSubjectAltName, Value: registeredID}}},
	} {
		if err := checkCSR(newCSR("a", template), "a", deny); err == nil {
			t.Errorf("request %d: %v", i, err)
		}
	}
}

func TestMalformedCSR(t *testing.T) {
	good, other := newCSR("a", x509.CertificateRequest{}), newCSR("a", x509.CertificateRequest{})
	forged := singlePEM(good.CSR, "CERTIFICATE REQUEST")
	forged[len(forged)-9]++
	for i, text := range []string{
		"", other.CSR, good.CSR + other.CSR, other.CSR[:80] + "\n" + good.CSR, toPEM("CERTIFICATE REQUEST", forged),
		good.CSR + strings.Repeat(" ", maxCSR),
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
	good := newCSR("a", x509.CertificateRequest{DNSNames: []string{"a"}})
	f.Add(singlePEM(good.CSR, "CERTIFICATE REQUEST"))
	f.Fuzz(func(t *testing.T, der []byte) {
		answer := wire.CSRAnswer{CSR: toPEM("CERTIFICATE REQUEST", der), PublicKey: good.PublicKey}
		equal(t, checkCSR(answer, "b", nil) != nil, true)
	})
}
