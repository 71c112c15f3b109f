package api

// TrustList lists the keys that may sign bundles for this machine.
type TrustList struct {
	V    int          `json:"v"`
	Keys []TrustedKey `json:"keys"`
}

// TrustedKey is an operator's public SSH key.
type TrustedKey struct {
	Fingerprint string `json:"fingerprint"` // "SHA256:…"
	Key         string `json:"key"`         // as in a .pub file
}
