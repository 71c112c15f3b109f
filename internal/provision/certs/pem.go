// Package certs finds the certificates and private keys in a helper's answer, and says how they belong together.
package certs

import (
	"crypto"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/util/lazy"
)

var (
	blockPattern = lazy.Regexp(`-----BEGIN ([A-Z0-9 ]+)-----([^-]*)-----END [A-Z0-9 ]+-----(?:\r?\n|(?:\\r)?\\n)?`)
	// spacing matches what may stand between the characters of base64, also in a quoted string.
	spacing = lazy.Regexp(`\s+|\\+[nrt]?`)
)

// Parse returns the certificates of a file that must be PEM with only certificates.
// Such a file is public, so a private key must not slip into it. The error continues a sentence that names the file.
func Parse(text string) (certificates []*x509.Certificate, _ error) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		c, err := x509.ParseCertificate(block.Bytes)
		if block.Type != "CERTIFICATE" {
			err = errors.New("its first line is not BEGIN CERTIFICATE")
		}
		if err != nil {
			return nil, fmt.Errorf("has no valid certificate in block %d: %.200v", len(certificates)+1, err)
		}
		certificates = append(certificates, c)
	}

	// pem.Decode silently skips broken blocks, so compare its count with the markers in the text.
	count := len(certificates)
	allDecoded := strings.Count(text, "-----BEGIN ") == count && strings.Count(text, "-----END ") == count
	if count == 0 || !allDecoded {
		return nil, errors.New("is not valid PEM")
	}
	return certificates, nil
}

// block is a certificate or a private key in a text.
type block struct {
	start, end  int               // its place in the text, with its last line break
	certificate *x509.Certificate // nil for a private key
	public      crypto.PublicKey  // of the certificate, or of the private key
}

// scan returns the certificates and private keys in any text. It skips those that package x509 cannot read.
// Unlike package pem, it also finds a block that is indented or quoted, as in YAML or JSON.
func scan(text string) (blocks []block) {
	for _, at := range blockPattern().FindAllStringSubmatchIndex(text, -1) {
		kind, content := text[at[2]:at[3]], text[at[4]:at[5]]
		der, err := base64.StdEncoding.DecodeString(spacing().ReplaceAllString(content, ""))
		if err != nil {
			continue
		}

		if strings.HasSuffix(kind, "PRIVATE KEY") {
			if public := publicKeyOf(der); public != nil {
				blocks = append(blocks, block{start: at[0], end: at[1], public: public})
			}
		} else if c, err := x509.ParseCertificate(der); err == nil {
			blocks = append(blocks, block{start: at[0], end: at[1], certificate: c, public: c.PublicKey})
		}
	}
	return blocks
}

// publicKeyOf returns the public half of a private key, or nil.
func publicKeyOf(der []byte) crypto.PublicKey {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer.Public()
		}
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key.Public()
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key.Public()
	}
	return nil
}

// Find returns the certificates in the texts, in their order.
func Find(texts ...string) []*x509.Certificate { return Read(texts...).certificates }

// Set holds the certificates and private keys of one answer.
type Set struct {
	certificates []*x509.Certificate
	keys         []crypto.PublicKey // the public half of each private key
}

// Read returns the Set of an answer's texts.
func Read(texts ...string) (s Set) {
	for _, text := range texts {
		for _, b := range scan(text) {
			if b.certificate != nil {
				s.certificates = append(s.certificates, b.certificate)
			} else {
				s.keys = append(s.keys, b.public)
			}
		}
	}
	return s
}

// HasKeyOf reports whether the set has the private key of c.
func (s Set) HasKeyOf(c *x509.Certificate) bool {
	return slices.ContainsFunc(s.keys, func(key crypto.PublicKey) bool { return isSameKey(key, c.PublicKey) })
}

func isSameKey(a, b crypto.PublicKey) bool {
	key, ok := a.(interface{ Equal(crypto.PublicKey) bool })
	return ok && key.Equal(b)
}
