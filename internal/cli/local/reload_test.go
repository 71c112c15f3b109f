package local

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReplacementBeforeTheFirstCheckIsNoticed(t *testing.T) {
	program := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(program, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	replaced := watchFile(program)

	if err := errors.Join(os.Rename(program, program+".old"), os.WriteFile(program, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if !replaced() {
		t.Error("the new program is not noticed")
	}
	if watchFile(program)() {
		t.Error("an unchanged program counts as replaced")
	}
}
