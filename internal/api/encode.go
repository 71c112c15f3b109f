package api

import (
	"encoding/json"
	"fmt"
	"reflect"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Encode returns doc as one line of JSON that is safe for a terminal.
// If doc points to a struct, Encode changes it first: it sets the field V, and makes nil lists empty.
func Encode(doc any) ([]byte, error) {
	fillIn(doc)
	raw, err := json.Marshal(doc)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", doc, err)
	}
	return EscapeJSON(raw), nil
}

// EscapeJSON returns compact JSON as a line in which each unprintable character is a JSON escape.
// So text from another machine cannot control the terminal.
func EscapeJSON(raw []byte) []byte {
	out := make([]byte, 0, len(raw)+1)
	for _, r := range string(raw) {
		if unicode.IsPrint(r) {
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) { // JSON escapes are UTF-16, so a character may need two.
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	return append(out, '\n')
}

// fillIn sets the field V to DocumentVersion in the struct that doc points to. It ignores any other kind of doc.
// It also makes the struct's own nil slices empty, so that they are encoded as [] and not as null.
// It leaves a []byte alone, because JSON encodes that as a string.
func fillIn(doc any) {
	document := reflect.Indirect(reflect.ValueOf(doc))
	if document.Kind() != reflect.Struct || !document.CanSet() {
		return
	}

	for field, value := range document.Fields() {
		isList := value.Kind() == reflect.Slice && field.Type.Elem().Kind() != reflect.Uint8
		if field.Name == "V" {
			value.SetInt(DocumentVersion)
		} else if isList && value.IsNil() && value.CanSet() {
			value.Set(reflect.MakeSlice(field.Type, 0, 0))
		}
	}
}
