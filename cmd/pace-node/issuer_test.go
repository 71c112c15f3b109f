//go:build unix

package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"time"
)

// issuer is a helper for the scripts. It answers with the machine's labels as its values.
// A machine with the label lifetime, such as lifetime=20s, also gets a certificate that lasts so long.
func issuer() {
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	var machine struct {
		CSR  struct{ CSR string }
		Pace struct{ Labels map[string]string }
	}
	must(json.NewDecoder(os.Stdin).Decode(&machine))
	answer := map[string]any{"configuration": map[string]string{"labels": fmt.Sprint(machine.Pace.Labels)}}

	if lifetime, err := time.ParseDuration(machine.Pace.Labels["lifetime"]); err == nil {
		block, _ := pem.Decode([]byte(machine.CSR.CSR))
		request, err := x509.ParseCertificateRequest(block.Bytes)
		must(err)
		now := time.Now()
		template := &x509.Certificate{Subject: request.Subject, NotBefore: now, NotAfter: now.Add(lifetime)}
		caKey := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		der, err := x509.CreateCertificate(rand.Reader, template, &x509.Certificate{}, request.PublicKey, caKey)
		must(err)
		answer["certificate"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	must(json.NewEncoder(os.Stdout).Encode(answer))
}
