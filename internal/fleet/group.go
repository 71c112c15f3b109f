package fleet

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// The labels that divide machines into groups, whatever their values.
const (
	RoleLabel = "role"
	EnvLabel  = "env"
)

// DecidesGroup reports whether a machine with this label is in another group than a machine without it.
func DecidesGroup(key, value string) bool {
	return key == RoleLabel || key == EnvLabel || value == "yes" || value == "true"
}

// Group names the machines that share a canary with m, such as "debian/arm64 env=prod web=yes".
// They have the same distribution, processor type, role, env, and labels whose value is yes or true.
//
// A group never depends on a push. Otherwise a new push could move a failed machine, whose stop would then never end.
func (m *Member) Group() string {
	keys := make([]string, 0, maxLabels)
	for key, value := range m.Labels {
		if DecidesGroup(key, value) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)

	system, processor, _ := strings.Cut(m.Platform, "/")
	name := make([]byte, 0, maxGroup)
	name = append(append(append(name, cmp.Or(m.Distribution, system)...), '/'), processor...)
	for _, key := range keys {
		name = append(append(append(append(name, ' '), key...), '='), m.Labels[key]...)
	}
	if len(name) <= maxGroup {
		return fit(string(name), maxGroup)
	}

	// A long name ends in a hash, so that it still differs from other names with the same start.
	sum := sha256.Sum256(name)
	end := fmt.Sprintf(" (%x)", sum[:6])
	return fit(string(name), maxGroup-len(end)) + end
}
