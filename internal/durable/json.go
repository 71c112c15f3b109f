package durable

import (
	"encoding/json"
	"errors"
	"fmt"
)

// ErrNewerFormat means that only a later version of pace-node can read a file.
var ErrNewerFormat = errors.New("the file is too new")

// jsonFormat is the newest format of plain JSON documents that this version reads.
const jsonFormat = 1

// DecodeJSON decodes a stored JSON object. It ignores unknown fields, so the next write drops them.
// The field "format" is 1 if it is absent. A later version raises it for a change that this one must not ignore or
// drop, and the error is then ErrNewerFormat.
func DecodeJSON(data []byte, v any) error {
	var document struct {
		Format uint64 `json:"format"`
	}
	if err := json.Unmarshal(data, &document); err != nil {
		return err
	}
	if document.Format > jsonFormat {
		return fmt.Errorf("%w: it has format %d, and this version reads up to %d, so upgrade pace-node",
			ErrNewerFormat, document.Format, jsonFormat)
	}
	return json.Unmarshal(data, v)
}
