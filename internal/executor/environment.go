package executor

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"pace-node/internal/format/signed"
	"pace-node/internal/util/lazy"
)

// This file decides what a script is told about its machine. Scripts and commands get that from scriptVariables.

const labelPrefix = "PACE_LABEL_"

var (
	// unsafeInName and unsafeInValue match the characters that variable replaces with "_". A value may have letters,
	// digits and a few marks. It must not start like an option ("-"), a path (".", "~") or an argument file ("@").
	unsafeInName  = lazy.Regexp(`[^A-Za-z0-9_]`)
	unsafeInValue = lazy.Regexp(`^[-.~@+]|[^\pL\pN_.,:@+~-]`)

	// validVersion matches a package version such as 1.4.0 or 2:1.4.0~rc1.
	validVersion = lazy.Regexp(`^(\d:)?[0-9A-Za-z]([\w.+~-]{0,62}[0-9A-Za-z])?$`)
)

// environment returns the variables for a script of a bundle.
//
// A script always sees the newest labels, even if its bundle is from an earlier attempt. Say birch has moved from
// role=db to role=web since that attempt. Then environment deletes the bundle's secrets that were signed for role=db.
// It fails if the whole bundle was signed only for role=db (checkSelector), or by a key that is limited to role=db
// (checkLimit).
//
// It reads the labels only once, because a signed command may change them at any moment.
func (a *applier) environment(bundle *unpacked) ([]string, error) {
	record, err := a.home.readLabels()
	if err != nil {
		return nil, err
	}
	assigned := record.assigned()
	if err := a.withdrawUnselected(bundle, assigned); err != nil {
		return nil, fmt.Errorf("cannot delete a secret of the machine's earlier labels: %w", err)
	}
	if err := a.checkLimit(bundle.Signer, assigned); err != nil {
		return nil, err
	}
	if err := checkSelector(bundle.Header, bundle.Machine, assigned); err != nil {
		return nil, err
	}

	return scriptVariables(bundle.Env, assigned, bundle.Serial, a.path(bundle.Attempt, "")), nil
}

// scriptVariables returns fixed, followed by the labels and two more variables.
// fixed has the unsignedVariables and, for a bundle's script, the values of its list.
// PACE_BUNDLE comes from serial, the bundle's signed version number. serial is 0 if there is no bundle.
// PACE_PROVISIONED is the folder in dir that has the files which the helper program has returned for this machine.
func scriptVariables(fixed []string, labels map[string]string, serial int64, dir string) []string {
	bundle := ""
	if serial != 0 {
		bundle = signed.Version(serial)
	}

	env := slices.Clone(fixed)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		env = append(env, variable(labelPrefix+key, labels[key]))
	}
	return append(env, "PACE_BUNDLE="+bundle, "PACE_PROVISIONED="+filepath.Join(dir, provisionedDir))
}

// unsignedVariables returns the variables that the node and the leader choose, and that no operator has signed.
func (r Request) unsignedVariables() []string {
	upgrade := validVersion().FindString(r.Upgrade) // "" unless the whole text is a version
	return []string{variable("PACE_NAME", r.Name), variable("PACE_UPGRADE", upgrade)}
}

// variable returns NAME=VALUE, with the value as a plainWord.
func variable(name, value string) string {
	return unsafeInName().ReplaceAllString(name, "_") + "=" + plainWord(value)
}

// plainWord cleans a value, so that it is never a path, an option, or shell or template syntax.
func plainWord(value string) string { return unsafeInValue().ReplaceAllString(value, "_") }
