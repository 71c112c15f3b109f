package pack

// This file finds the values that something may read as a variable. Only those must fit the limits of variables.

import (
	"archive/tar"
	"slices"
	"strings"

	"pace-node/internal/bundle/templates"
	"pace-node/internal/format/signed"
	"pace-node/internal/util/lazy"
)

var variableInText = lazy.Regexp(templates.VariablePrefix + `\w*`)

// recordVariables adds the variables that a file or a command names to f.variables.
func (f *loadedFolder) recordVariables(text []byte) {
	for _, name := range variableInText().FindAll(text, -1) {
		f.variables[strings.ToLower(string(name))] = true
	}
}

// readsVariable returns a function that reports whether the bundle may read a variable. A script may read any.
// Without a script, only a then command can: directly, or through a program that the bundle places.
func (f *loadedFolder) readsVariable() func(variable string) bool {
	hasScript := slices.ContainsFunc(f.entries, func(entry *tar.Header) bool {
		return signed.IsScriptOnAnySystem(entry.Name) && entry.Typeflag != tar.TypeDir
	})
	hasCommand := false
	for _, entry := range f.written.Files {
		hasCommand = hasCommand || entry.Then != ""
		f.recordVariables([]byte(entry.Then))
	}
	computesNames := f.variables[strings.ToLower(templates.VariablePrefix)] // as in PACE_VALUE_$name

	return func(variable string) bool {
		return hasScript || hasCommand && (computesNames || f.variables[strings.ToLower(variable)])
	}
}
