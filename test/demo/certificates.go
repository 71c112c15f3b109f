package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/formation"
)

func tlsName(machine string) string { return machine + ".example.com" }

// signCertificates brings alder back with a helper, which signs the name in each machine's row.
func (d *demo) signCertificates() {
	fmt.Println("The helper is docs/examples/helper-go, with a throwaway CA. It passes the rest of the row on.")
	program, err := os.ReadFile(d.tool("helper-go"))
	d.ok(err)
	d.write("helper", string(program), 0o755)
	d.writeCA()
	d.start("alder", "--provision-helper=./helper -ca ca.pem -ca-key ca-key.pem")
	d.awaitMode("alder", formation.Voter)
	d.await("the helper on alder", func() bool {
		helper := query[api.HelperStatus](d, d.leader, "helper")
		return helper.Voter != nil && helper.HasCopy(helper.Voter.ID)
	})

	d.deliver("name,team,room,id,tls-name", names...)
	d.show(d.leader, 0, "queue")
	for _, name := range names {
		d.showCertificate(name)
	}
	d.showPages(firstPage, "birch")
	d.showHealthy()
}

// writeCA creates ca.pem and ca-key.pem.
func (d *demo) writeCA() {
	public, private, err := ed25519.GenerateKey(nil)
	if !d.ok(err) {
		return
	}
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Demo CA"}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0),
	}
	if der, err := x509.CreateCertificate(rand.Reader, ca, ca, public, private); d.ok(err) {
		d.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), 0o644)
	}
	if der, err := x509.MarshalPKCS8PrivateKey(private); d.ok(err) {
		d.write("ca-key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), 0o600)
	}
}

// showCertificate verifies a machine's certificate, as a client would.
func (d *demo) showCertificate(machine string) {
	folder := d.path("machines/" + machine + "/state/provisioned/current/ssl")
	pair, err := tls.LoadX509KeyPair(folder+"/certificate.pem", folder+"/private.pem")
	if !d.ok(err) {
		return
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(d.read("ca.pem")))
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: tlsName(machine)}); d.ok(err) {
		fmt.Printf("%s has its own key, and a valid certificate for %s.\n", machine, tlsName(machine))
	}
}
