package scripts

import (
	"maps"
	"slices"

	"pace-node/internal/format/signed"
	"pace-node/internal/util/lazy"
)

// This file decides what a script is told about its machine. Scripts and commands get that from Variables.

const labelPrefix = "PACE_LABEL_"

var (
	// unsafeInName and unsafeInValue match the characters that variable replaces with "_". A value may have letters,
	// digits and a few marks. It must not start like an option ("-"), a path (".", "~") or an argument file ("@").
	unsafeInName  = lazy.Regexp(`[^A-Za-z0-9_]`)
	unsafeInValue = lazy.Regexp(`^[-.~@+]|[^\pL\pM\pN_.,:@+~-]`)

	// validVersion matches a package version such as 1.4.0 or 2:1.4.0~rc1.
	validVersion = lazy.Regexp(`^(\d:)?[0-9A-Za-z]([\w.+~-]{0,62}[0-9A-Za-z])?$`)
)

// Variables returns fixed, followed by the labels and two more variables.
// fixed has the UnsignedVariables and, for a bundle's script, the values of its list.
// PACE_BUNDLE comes from serial, the bundle's signed version number. serial is 0 if there is no bundle.
// provisioned becomes PACE_PROVISIONED. It is the folder with the helper program's files for this machine.
func Variables(fixed []string, labels map[string]string, serial int64, provisioned string) []string {
	bundle := ""
	if serial != 0 {
		bundle = signed.Version(serial)
	}

	env := slices.Clone(fixed)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		env = append(env, variable(labelPrefix+key, labels[key]))
	}
	return append(env, "PACE_BUNDLE="+bundle, "PACE_PROVISIONED="+provisioned)
}

// UnsignedVariables returns the variables that the node and the leader choose, and that no operator has signed.
// name is the machine's. upgrade is the version of pace-node to install, and is left out unless it is a valid version.
func UnsignedVariables(name, upgrade string) []string {
	return []string{variable("PACE_NAME", name), variable("PACE_UPGRADE", validVersion().FindString(upgrade))}
}

// variable returns NAME=VALUE, with the value as a PlainWord.
func variable(name, value string) string {
	return unsafeInName().ReplaceAllString(name, "_") + "=" + PlainWord(value)
}

// PlainWord cleans a value, so that it is never a path, an option, or shell or template syntax.
func PlainWord(value string) string { return unsafeInValue().ReplaceAllString(value, "_") }
