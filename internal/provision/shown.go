package provision

import (
	"encoding/json"
	"fmt"

	"pace-node/internal/wire"
)

// redacted returns a copy with names and sizes in place of values. Any value may be a secret, and any voter may ask
// for a dry run.
func (a *Answer) redacted() *Answer {
	out := *a
	for _, text := range []*string{&out.Key, &out.Certificate, &out.CA} {
		*text = withhold(*text)
	}
	for _, values := range []*map[string]string{&out.Configuration, &out.ActionPolicies, &out.OPAPolicies} {
		masked := map[string]string{}
		for name, value := range *values {
			masked[name] = withhold(value)
		}
		*values = masked
	}
	out.Files = map[string]wire.WorkFile{}
	for name, file := range a.Files {
		out.Files[name] = wire.WorkFile{Text: withhold(file.Text), Mode: file.Mode}
	}
	if len(a.ServerClaims) > 0 {
		out.ServerClaims = fmt.Appendf(nil, `{"withheld":"%d bytes"}`, len(a.ServerClaims))
	}
	return &out
}

func withhold(value string) string {
	if value == "" {
		return ""
	}
	return fmt.Sprintf("withheld, %d bytes", len(value))
}

// document is an answer as a helper prints it, without what was left out.
type document struct {
	Defer          bool              `json:"defer,omitempty"`
	Shutdown       bool              `json:"shutdown,omitempty"`
	Msg            string            `json:"msg,omitempty"`
	Upgrade        string            `json:"upgrade,omitempty"` // a version for the bundle to install
	Configuration  map[string]string `json:"configuration,omitempty"`
	Certificate    string            `json:"certificate,omitempty"`
	CA             string            `json:"ca,omitempty"`
	Key            string            `json:"key,omitempty"`
	SSLDir         string            `json:"ssldir,omitempty"`
	ActionPolicies map[string]string `json:"action_policies,omitempty"`
	OPAPolicies    map[string]string `json:"opa_policies,omitempty"`
	ServerClaims   json.RawMessage   `json:"server_claims,omitempty"`
	Pace           *documentPace     `json:"pace,omitempty"`
}

type documentPace struct {
	RetryAfter string                   `json:"retry_after,omitempty"`
	Files      map[string]wire.WorkFile `json:"files,omitempty"`
}

// document is the answer in the form that a dry run prints.
func (a *Answer) document() document {
	d := document{Defer: a.Defer, Shutdown: a.Shutdown, Msg: a.Msg, Configuration: a.Configuration, Certificate: a.Certificate, CA: a.CA, Key: a.Key,
		Upgrade: a.Upgrade,
		SSLDir:  a.SSLDir, ActionPolicies: a.ActionPolicies, OPAPolicies: a.OPAPolicies, ServerClaims: a.ServerClaims}
	if a.RetryAfter > 0 || len(a.Files) > 0 {
		d.Pace = &documentPace{Files: a.Files}
		if a.RetryAfter > 0 {
			d.Pace.RetryAfter = a.RetryAfter.String()
		}
	}
	return d
}
