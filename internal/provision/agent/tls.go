package agent

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"

	"pace-node/internal/format/wire"
	"pace-node/internal/provision/certs"
	"pace-node/internal/system/durable"
)

const (
	// requestKeyFile holds the private key of a certificate request until the certificate is installed.
	// currentKeyFile holds the private key of the installed certificate.
	requestKeyFile = "request-key.pem"
	currentKeyFile = currentDir + "/" + keyFile
	maxPEM         = 64 << 10 // bytes of a key or a chain
)

// tlsFiles validates the certificates and the key in body, the helper's answer, and returns the files to write.
// If the helper sent a certificate without a key, the caller has already set body.Key with keyFor. So an empty key
// means that this machine has no matching key either.
func tlsFiles(body *wire.ConfigureBody) (files []file, _ error) {
	if body.CA != "" {
		if _, err := certs.Parse(body.CA); err != nil {
			return nil, fmt.Errorf(`"ca" %w`, err)
		}
		files = append(files, file{path: caFile, mode: publicMode, text: body.CA})
	}

	switch {
	case body.Certificate == "" && body.Key == "":
		return files, nil
	case body.Certificate == "":
		return nil, errors.New(`there is a "key" but no "certificate"`)
	case len(body.Certificate) > maxPEM || len(body.Key) > maxPEM:
		return nil, fmt.Errorf(`"certificate" and "key" may have at most %d bytes each`, maxPEM)
	}

	switch _, err := certs.Parse(body.Certificate); {
	case err != nil:
		return nil, fmt.Errorf(`"certificate" %w`, err)
	case body.Key == "":
		return nil, errors.New(`"certificate" matches no key of this machine; sign its request, or add "key"`)
	case !isPair(body.Certificate, body.Key):
		return nil, errors.New(`"key" must be one unencrypted PEM key that matches the first certificate`)
	}
	return append(files,
		file{path: certificateFile, mode: publicMode, text: body.Certificate},
		file{path: keyFile, mode: secretMode, text: body.Key},
	), nil
}

// isPair reports whether key holds exactly the private key of the chain's first certificate.
func isPair(chain, key string) bool {
	oneKey := strings.Count(key, "PRIVATE KEY-----") == 2 // its BEGIN line and its END line
	if len(chain) > maxPEM || !oneKey {
		return false
	}
	_, err := tls.X509KeyPair([]byte(chain), []byte(key))
	return err == nil
}

// RequestTemplate returns all that the machine with this id asks a CA for. The leader refuses any other request.
// So after a change here, a leader must still accept the requests of earlier versions.
func RequestTemplate(id string) *x509.CertificateRequest {
	template := x509.CertificateRequest{Subject: pkix.Name{CommonName: id}}
	// An id has only letters, digits, ".", "_" and "-". But ids such as "db_1", "a..b" and "-db" are no host names.
	isHostName := !strings.Contains(id, "_") && !strings.Contains(id, "..") && strings.Trim(id, ".-") == id
	if isHostName {
		template.DNSNames = []string{id} // Most programs ignore the common name.
	}
	return &template
}

// signedRequest is a certificate request, with what it was made from.
type signedRequest struct {
	wire.CSRAnswer
	id, keyDigest string // keyDigest is the hash of requestKeyFile
}

// certificateRequest returns a request for a key that never leaves this machine.
// It returns the same request until a certificate for that key arrives, so that retries are safe.
// The caller holds a.disk.
func (a *Agent) certificateRequest() (wire.CSRAnswer, error) {
	id := a.node.ID()
	// install deletes a key that has got its certificate, so a key that is still there has none.
	if a.request.id == id && a.request.keyDigest == hash([]byte(a.store.readKey(requestKeyFile))) {
		return a.request.CSRAnswer, nil
	}

	if err := a.store.prepare(); err != nil {
		return wire.CSRAnswer{}, err
	}
	a.store.dropRequestKey() // After a crash, the key may already have its certificate.
	key, text, err := a.store.requestKey(a.store.readKey(requestKeyFile))
	if err != nil {
		return wire.CSRAnswer{}, err
	}
	answer, err := a.store.signRequest(id, key)
	if err == nil {
		a.request = signedRequest{answer, id, hash([]byte(text))}
	}
	return answer, err
}

func (s store) signRequest(id string, key *ecdsa.PrivateKey) (wire.CSRAnswer, error) {
	request, err := x509.CreateCertificateRequest(rand.Reader, RequestTemplate(id), key)
	if err != nil {
		return wire.CSRAnswer{}, err
	}

	public, err := x509.MarshalPKIXPublicKey(key.Public())
	return wire.CSRAnswer{
		CSR:       encodePEM("CERTIFICATE REQUEST", request),
		PublicKey: encodePEM("PUBLIC KEY", public),
		SSLDir:    s.path(currentDir + "/ssl"),
	}, err
}

// requestKey returns the key in stored, which is the text of requestKeyFile. It replaces a missing or damaged key.
// text is what the file has afterwards.
func (s store) requestKey(stored string) (_ *ecdsa.PrivateKey, text string, _ error) {
	if block, _ := pem.Decode([]byte(stored)); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(*ecdsa.PrivateKey); ok {
			return key, stored, nil
		}
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, "", err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, "", err
	}

	text = encodePEM("PRIVATE KEY", der)
	// A failpoint is a named step at which a test can simulate a crash.
	failpoint := func(step string) { s.failpoint("agent.csr." + step) }
	return key, text, durable.WriteFileAtomic(s.path(requestKeyFile), []byte(text), secretMode, failpoint)
}

// dropRequestKey removes requestKeyFile if the installed certificate already uses that key. Otherwise it does nothing.
// If the removal fails, the next request merely reuses the key.
func (s store) dropRequestKey() {
	if key := s.readKey(requestKeyFile); key != "" && key == s.readKey(currentKeyFile) {
		_ = os.Remove(s.path(requestKeyFile))
	}
}

// keyFor returns this machine's own key for a certificate, or "".
func (s store) keyFor(chain string) string {
	for _, name := range []string{requestKeyFile, currentKeyFile} {
		if key := s.readKey(name); isPair(chain, key) {
			return key
		}
	}
	return ""
}

// readKey returns the text of a key file, or "" if it cannot be read.
func (s store) readKey(name string) string {
	data, _, _ := s.read(name)
	return string(data)
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
