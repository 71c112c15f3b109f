package display

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"pace-node/internal/util/lazy"
)

// quotedCharacter matches what package json quotes of its input.
var quotedCharacter = lazy.Regexp(` '(\\.\w*|[^\\])'`)

// JSONError returns where and why text is not JSON, or nil. It quotes nothing, because the text may hold a secret.
func JSONError(text []byte) error {
	invalid, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage)))
	if !ok {
		return nil
	}
	line := 1 + bytes.Count(text[:max(invalid.Offset-1, 0)], []byte("\n"))
	reason := quotedCharacter().ReplaceAllString(invalid.Error(), "")
	return fmt.Errorf("%s, at byte %d in line %d", reason, invalid.Offset, line)
}
