package compat

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/node"
	"pace-node/internal/provision/helper"
	"pace-node/internal/system/process"
	"pace-node/test/sim"
)

// This file has the fleet's helper. Only a fleet with a helper uses format 2, and has values and certificates.
// The frozen data holds the digest of its script, and its answers, so neither can ever change.

// installHelper returns the option that gives a voter the helper.
// The helper's version covers its command, so that must not name a temporary folder.
func (s *site) installHelper() sim.Option {
	const name = "frozen-helper.cmd" // Windows starts only a file with such an extension.
	folder := s.TempDir()
	s.Must(os.WriteFile(filepath.Join(folder, name), []byte("#!/bin/sh\n"), 0o700))
	s.Setenv("PATH", folder+string(filepath.ListSeparator)+os.Getenv("PATH"))

	return func(c *node.Config) {
		c.Settings.Provision.Helper = name
		c.RunHelper = answer
	}
}

func answer(_ context.Context, command process.Command) (process.Result, error) {
	var input helper.Input
	if err := json.Unmarshal(command.Input, &input); err != nil {
		return process.Result{}, err
	}

	answer := helper.Answer{Configuration: map[string]string{"name": input.Pace.Name}}
	maps.Copy(answer.Configuration, input.Pace.Row)
	answer.Pace.Files = map[string]wire.WorkFile{"motd": {Text: "hello\n"}}
	var err error
	answer.Certificate, answer.CA, err = certify(input)
	return process.Result{Stdout: sim.JSON(answer)}, err
}

// certify signs a machine's request, with a CA that anybody can derive. It returns both certificates in PEM.
func certify(input helper.Input) (certificate, ca string, err error) {
	block, _ := pem.Decode([]byte(input.CSR.CSR)) // The leader has validated it.
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return "", "", err
	}

	seed := sha256.Sum256([]byte("public test key of the CA"))
	key := ed25519.NewKeyFromSeed(seed[:])
	authority := &x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, IsCA: true, BasicConstraintsValid: true}
	sign := func(template *x509.Certificate, public any) (string, error) {
		template.SerialNumber = big.NewInt(1)
		template.NotBefore = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // when simulations start
		template.NotAfter = template.NotBefore.AddDate(100, 0, 0)
		der, err := x509.CreateCertificate(rand.Reader, template, authority, public, key)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), err
	}

	if ca, err = sign(authority, key.Public()); err != nil {
		return "", "", err
	}
	certificate, err = sign(&x509.Certificate{DNSNames: []string{input.Pace.Name + ".test"}}, request.PublicKey)
	return certificate, ca, err
}
