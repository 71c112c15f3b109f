package durable

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// ErrNewerFormat means that only a later version of pace-node can read a file.
var ErrNewerFormat = errors.New("the file is too new")

// Format is the newest format of one kind of document that this version reads. Each kind has its own constant, so that
// a change to one kind leaves the others readable for older versions. docs/design/state.md has the steps.
type Format uint64

// DecodeJSON decodes a stored JSON object. It ignores unknown fields, so the next write drops them.
//
// The object's field "format" counts as 1 if it is absent. A later version of pace-node raises that number when it adds
// a field that this version must not ignore or drop. DecodeJSON then returns ErrNewerFormat.
func DecodeJSON(data []byte, newest Format, v any) error {
	var document struct {
		Format Format `json:"format"`
	}
	if err := json.Unmarshal(data, &document); err != nil {
		return err
	}
	if document.Format > newest {
		return fmt.Errorf("%w: it has format %d, and this version reads up to %d, so upgrade pace-node",
			ErrNewerFormat, document.Format, newest)
	}
	return json.Unmarshal(data, v)
}

// ReadJSON decodes a file with DecodeJSON. A missing file is no error, and leaves v as it is.
func ReadJSON(path string, newest Format, v any) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return DecodeJSON(data, newest, v)
}

// IsDamaged reports whether an error from reading and decoding a file means that its content is lost.
// A file may be intact if it is too new, or if the system refuses to read it, as with "too many open files".
func IsDamaged(err error) bool {
	if _, isFromSystem := errors.AsType[*fs.PathError](err); isFromSystem {
		return IsUnreadable(err)
	}
	return !errors.Is(err, ErrNewerFormat)
}

// CannotRead returns the error for a file that cannot be read or decoded.
// It adds the advice ifDamaged only for a damaged file, because giving up an intact file loses data.
func CannotRead(what string, err error, ifDamaged string) error {
	if !IsDamaged(err) {
		return fmt.Errorf("cannot read %s: %w", what, err)
	}
	return fmt.Errorf("cannot read %s: %w; %s", what, err, ifDamaged)
}

// WriteJSON replaces a file with v, as WriteFileAtomic does.
func WriteJSON(path string, v any, mode fs.FileMode) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return WriteFileAtomic(path, append(data, '\n'), mode, nil)
}
