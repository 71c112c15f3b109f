package messages

// SecretFile is a placed file whose template has used a secret.
type SecretFile struct {
	Path   string `json:"path"`
	Edited bool   `json:"edited,omitempty"` // somebody has changed it since it was placed
}
