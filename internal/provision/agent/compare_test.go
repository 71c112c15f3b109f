package agent

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
)

// authority is a CA. All of them have the same name.
type authority struct {
	certificate *x509.Certificate
	key         ed25519.PrivateKey
}

func newAuthority() authority {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, IsCA: true, BasicConstraintsValid: true}
	der := must(x509.CreateCertificate(rand.Reader, template, template, public, key))
	return authority{must(x509.ParseCertificate(der)), key}
}

func (ca authority) sign(public any, names ...string) string {
	template := &x509.Certificate{DNSNames: names}
	return encodePEM("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, template, ca.certificate, public, ca.key)))
}

func (ca authority) pair(names ...string) (certificate, key string) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	return ca.sign(private.Public(), names...), encodePEM("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(private)))
}

func (m *machine) requestedKey() any {
	block, _ := pem.Decode([]byte(must(m.RequestCertificate(m.t.Context(), leased(m, api.None{}))).PublicKey))
	return must(x509.ParsePKIXPublicKey(block.Bytes))
}

func (m *machine) try(b wire.ConfigureBody) wire.ConfigureAnswer {
	b.DryRun = true
	return must(m.Configure(m.t.Context(), leased(m, b)))
}

func TestRenewalIsTheSameAnswer(t *testing.T) {
	cas := []authority{newAuthority(), newAuthority()}
	ca := cas[0]
	var m *machine
	var b wire.ConfigureBody
	var run int // 0 for the first answer, and 1 for the second
	put := func(name, text string) { b.Files[name] = wire.WorkFile{Text: text} }
	pinned, _ := ca.pair("peer")

	same := map[string]func(){
		"renewal":         func() {},
		"no certificate":  func() { b.Certificate = "" },
		"full chain":      func() { put("chain", b.Certificate+encodePEM("CERTIFICATE", ca.certificate.Raw)) },
		"in a setting":    func() { b.Configuration["tls"] = b.Certificate },
		"in JSON":         func() { put("tls.json", string(must(json.Marshal(b.Certificate)))) },
		"CRLF":            func() { put("copy", strings.ReplaceAll(b.Certificate, "\n", []string{"\n", "\r\n"}[run])) },
		"on one line":     func() { put("copy", strings.ReplaceAll(b.Certificate, "\n", "")) },
		"described":       func() { b.Certificate = fmt.Sprintf("Certificate:\n  Serial: %d\n", run) + b.Certificate },
		"order of names":  func() { b.Certificate = ca.sign(m.requestedKey(), fmt.Sprint(run), fmt.Sprint(1-run)) },
		"helper's key":    func() { b.Certificate, b.Key = ca.pair("m"); put("both", b.Key+b.Certificate) },
		"second pair":     func() { c, key := ca.pair("db"); put("db.crt", c); put("db.key", key) },
		"request twice":   func() { put("client.crt", ca.sign(m.requestedKey(), "client")) },
		"pinned and kept": func() { put("peers", pinned+b.Certificate) },
	}
	other := map[string]func(){
		"setting":          func() { b.Configuration["a"] = fmt.Sprint(run) },
		"file's name":      func() { put(fmt.Sprint(run), "") },
		"mode":             func() { b.Files["c"] = wire.WorkFile{Text: b.Certificate, Mode: fmt.Sprint("060", run)} },
		"text beside copy": func() { put("copy", fmt.Sprintln(run)+b.Certificate) },
		"name":             func() { b.Certificate = ca.sign(m.requestedKey(), fmt.Sprint(run)) },
		"issuer's key":     func() { b.Certificate = cas[run].sign(m.requestedKey(), "m") },
		"ca":               func() { b.CA = encodePEM("CERTIFICATE", cas[run].certificate.Raw) },
		"pinned peer":      func() { c, _ := ca.pair("peer"); put("peer", c) },
		"key alone":        func() { _, key := ca.pair("db"); put("db.key", key) },
		"second's issuer":  func() { c, key := cas[run].pair("db"); put("db", c+key) },
		"swapped keys": func() {
			for i := range 2 {
				c, key := ca.pair(fmt.Sprint(i))
				put(fmt.Sprint(i, ".crt"), c)
				put(fmt.Sprint(i^run, ".key"), key)
			}
		},
	}

	for want, cases := range map[bool]map[string]func(){true: same, false: other} {
		for name, change := range cases {
			m = setup(t)
			for run = range 2 {
				b = body("a")
				b.Certificate = ca.sign(m.requestedKey(), "m")
				change()
				preview := m.try(b)
				answer := must(m.Configure(t.Context(), leased(m, b)))
				if answer.Same != (want && run == 1) || answer.Same != preview.Same || answer.Changes != nil {
					t.Errorf("%s, answer %d: got %+v after %+v", name, run, answer, preview.Changes)
				}
			}
		}
	}
}

func TestAnswerIsNotTheSameAsAnUnusableOne(t *testing.T) {
	ca := newAuthority()
	for name, spoil := range map[string]func(*machine){
		"control": func(*machine) {},
		"foreign": func(m *machine) { m.join("second") },
		"damaged": func(m *machine) { equal(t, os.Remove(m.store.path("current/files/d/f")), nil) },
	} {
		m, b := setup(t), body("a")
		b.Certificate, b.Key = ca.pair("m")
		m.install(b)
		spoil(m)
		b.Certificate, b.Key = ca.pair("m")
		answer := m.try(b)
		equal(t, answer.Same, name == "control")
		equal(t, answer.Changes.First, name != "control")
	}
}

func TestDryRunNamesTheChanges(t *testing.T) {
	m, b, ca := setup(t), body("old"), newAuthority()
	b.Configuration["gone"], b.Configuration["kept"] = "x", "x"
	b.Certificate, b.Key = ca.pair("m")
	m.install(b)
	equal(t, len(m.try(b).Changes.List), 0)

	b = body("new")
	b.Configuration["kept"], b.OPAPolicies["p.rego"] = "x", "x"
	b.Certificate, b.Key = ca.pair("m")
	equal(t, fmt.Sprint(m.try(b).Changes.List), "[{removed setting gone} {changed file files/d/f} {changed setting a} "+
		"{added file policies/p.rego} {renewed file ssl/certificate.pem} {renewed file ssl/private.pem}]")
}

func TestListOfChangesFitsAReply(t *testing.T) {
	for _, padding := range []string{"", strings.Repeat("&", 240)} {
		b := wire.ConfigureBody{Configuration: map[string]string{}, Files: map[string]wire.WorkFile{}}
		for i := range maxSettings {
			b.Configuration[fmt.Sprint(padding, i)] = ""
		}
		for i := range maxFiles {
			b.Files[fmt.Sprint(padding, "d/", padding, i)] = wire.WorkFile{}
		}
		answer := setup(t).try(b)
		equal(t, len(must(json.Marshal(answer))) < 128<<10, true)
		equal(t, len(answer.Changes.List) <= wire.MaxAnswerChanges, true)
		equal(t, len(answer.Changes.List)+answer.Changes.More, maxSettings+maxFiles)
	}
}
