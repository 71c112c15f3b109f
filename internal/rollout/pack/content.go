package pack

import (
	"bytes"
	"errors"
	"regexp"
	"slices"

	"pace-node/internal/limit"
)

var (
	// pemKey finds a private key anywhere in a file, also indented in YAML or escaped in JSON.
	// A text that only mentions the first line does not match.
	pemKey = limit.Pattern(`-----BEGIN [A-Z0-9 ]*PRIVATE KEY( BLOCK)?-----` +
		`(\s|\\[nr]|[A-Za-z-]+: [^\n\\]*)*[A-Za-z0-9+/]{32}`)
	ageKey   = limit.Pattern(`AGE-SECRET-KEY-1[0-9A-Z]{58}`)
	puttyKey = regexp.MustCompile(`^PuTTY-User-Key-File-\d`)
)

// samplePath matches the documentation and tests of an Ansible collection, where keys are samples. A plugin's source
// includes its documentation. Roles and playbooks do not match, because there a key may be real.
var samplePath = limit.Pattern(
	`(^|/)ansible_collections/\w+/\w+/((docs|tests)/.*|plugins/.*\.(py|ya?ml)|.*\.(md|rst))$`)

// checkContent returns why a file must not be in a bundle, or nil.
func (p *packer) checkContent(name string, content []byte) error {
	switch hasKey := pemKey().Match(content) || ageKey().Match(content) || puttyKey.Match(content); {
	case hasKey && samplePath().MatchString(name):
		p.sampleKeys = append(p.sampleKeys, name)
	case hasKey:
		return errors.New("it holds a private key, and every machine can read a bundle; " +
			"move it elsewhere, or leave it out with --exclude")
	}
	return nil
}

// isProgram reports whether Linux or macOS can run a file: a script, or an ELF, Mach-O or universal binary.
func isProgram(content []byte) bool {
	starts := []string{"#!", "\x7fELF", "\xcf\xfa\xed\xfe", "\xca\xfe\xba\xbe"}
	return slices.ContainsFunc(starts, func(start string) bool { return bytes.HasPrefix(content, []byte(start)) })
}
