// Package schema lets tests validate JSON against the published schemas.
package schema

import (
	"embed"
	"encoding/json"
	"errors"

	"github.com/google/jsonschema-go/jsonschema"
)

//go:embed *.json
var published embed.FS

// Validate checks a document against a schema such as "helper-input". It also rejects undocumented fields.
func Validate(name string, document []byte) error {
	var s jsonschema.Schema
	var value any
	text, err := published.ReadFile(name + ".json")
	if err := errors.Join(err, json.Unmarshal(text, &s), json.Unmarshal(document, &value)); err != nil {
		return err
	}
	forbidUnknown(&s)
	resolved, err := s.Resolve(nil)
	if err != nil {
		return err
	}
	return resolved.Validate(value)
}

func forbidUnknown(s *jsonschema.Schema) {
	if s.Items != nil {
		forbidUnknown(s.Items)
	}
	for _, property := range s.Properties {
		s.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
		forbidUnknown(property)
	}
}
