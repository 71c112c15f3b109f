package agent

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"pace-node/internal/wire"
)

// bodyCases are the keys of a configuration: a good value, what is read of it, and a bad one with what the refusal names.
var bodyCases = []struct {
	key, good string
	want      wire.ConfigureBody
	bad, said string
}{
	{"configuration", `{"a":"b"}`, wire.ConfigureBody{Configuration: map[string]string{"a": "b"}}, `1`, `the key "configuration" must be an object whose values are all strings`},
	{"configuration", `{}`, wire.ConfigureBody{Configuration: map[string]string{}}, `{"a":1}`, `the key configuration["a"] must be a string`},
	{"certificate", `"c"`, wire.ConfigureBody{Certificate: "c"}, `1`, `the key "certificate" must be a string`},
	{"ca", `"c"`, wire.ConfigureBody{CA: "c"}, `[]`, `the key "ca" must be a string`},
	{"key", `"k"`, wire.ConfigureBody{Key: "k"}, `{}`, `the key "key" must be a string`},
	{"action_policies", `{"a":"b"}`, wire.ConfigureBody{ActionPolicies: map[string]string{"a": "b"}}, `"x"`, `the key "action_policies" must be an object whose values are all strings`},
	{"opa_policies", `{"a":"b"}`, wire.ConfigureBody{OPAPolicies: map[string]string{"a": "b"}}, `"x"`, `the key "opa_policies" must be an object whose values are all strings`},
	{"server_claims", `{"a":1}`, wire.ConfigureBody{ServerClaims: json.RawMessage(`{"a":1}`)}, `[1]`, `the key "server_claims" must be an object`},
	{"files", `{"a":{"text":"t"}}`, wire.ConfigureBody{Files: map[string]wire.WorkFile{"a": {Text: "t"}}}, `1`,
		`the key "files" must be an object from relative paths to {"text": a string, "mode": four octal digits as a string}`},
	{"cluster", `"c"`, wire.ConfigureBody{Cluster: "c"}, `1`, `the key "cluster" must be a string`},
}

func checkBodyKeys() error {
	for _, c := range bodyCases {
		b, r := parseBody(fmt.Appendf(nil, `{%q:%s}`, c.key, c.good))
		if r != nil || !reflect.DeepEqual(*b, c.want) {
			return fmt.Errorf("%s: %+v, %+v", c.key, b, r)
		}
		if _, r = parseBody(fmt.Appendf(nil, `{%q:%s}`, c.key, c.bad)); r == nil || r.reason != ReasonWrongType || r.text != c.said {
			return fmt.Errorf("%s as %s: %+v", c.key, c.bad, r)
		}
	}
	return nil
}

func TestBodyKeys(t *testing.T) {
	if err := checkBodyKeys(); err != nil {
		t.Fatal(err)
	}
}

var ecPrivate, _ = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)

// checkKeyTypes: a private key is read in each of three forms, and in no other.
func checkKeyTypes() error {
	ec, err := x509.MarshalECPrivateKey(ecPrivate)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"PKCS #8": pkcs8(ecPrivate),
		"SEC 1":   block("EC PRIVATE KEY", ec),
		"PKCS #1": block("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey())),
	} {
		if k, why := privateKey(text); k == nil {
			return fmt.Errorf("%s: %s", name, why)
		}
	}
	if k, _ := privateKey(block("OPENSSH PRIVATE KEY", ec)); k != nil {
		return errors.New("a form that is none is read")
	}
	return nil
}

func TestPrivateKeyFormats(t *testing.T) {
	if err := checkKeyTypes(); err != nil {
		t.Fatal(err)
	}
}
