package pack

import (
	"bytes"
	"errors"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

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

// vaultSetting finds the settings of ansible.cfg that name password files. Its group is the value, without a comment.
var vaultSetting = limit.Pattern(`(?mi)^[ \t]*vault_(?:password_file|identity_list)[ \t]*[=:]([^;\n]*)`)

// checkContent returns why a file must not be in a bundle, or nil.
func (p *packer) checkContent(name string, content []byte) error {
	if path.Base(name) == "ansible.cfg" {
		p.findVaultPasswords(name, content)
	}

	switch hasKey := pemKey().Match(content) || ageKey().Match(content) || puttyKey.Match(content); {
	case hasKey && samplePath().MatchString(name):
		p.sampleKeys = append(p.sampleKeys, name)
	case hasKey:
		return errors.New("it holds a private key, and every machine can read a bundle; " +
			"move it elsewhere, or leave it out with --exclude")
	}
	return nil
}

// findVaultPasswords records the files that an ansible.cfg names as the vault's passwords.
func (p *packer) findVaultPasswords(config string, content []byte) {
	for _, setting := range vaultSetting().FindAllSubmatch(content, -1) {
		for file := range strings.SplitSeq(string(setting[1]), ",") {
			if _, afterID, hasID := strings.Cut(file, "@"); hasID {
				file = afterID
			}
			file = strings.Trim(file, " \t\r\"'")

			if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(file, "~/") {
				file = filepath.Join(home, file[1:])
			} else if !filepath.IsAbs(file) {
				file = filepath.Join(p.folder, path.Dir(config), file)
			}
			if target, err := filepath.EvalSymlinks(file); err == nil {
				name, _ := filepath.Rel(p.folder, target) // A name outside the folder matches no entry.
				p.vaultPasswords = append(p.vaultPasswords, filepath.ToSlash(name))
			}
		}
	}
}

// checkVaultPassword refuses a packed file that holds the vault's password. A program only fetches it, so it may stay.
func (p *packer) checkVaultPassword(name string) {
	if program, packed := p.startable[name]; packed && !program && slices.Contains(p.vaultPasswords, name) {
		p.refuse(name, errors.New("ansible.cfg names it as the vault's password, and every machine can read a bundle; "+
			"move it elsewhere, or leave it out with --exclude, and send the password with pacectl secret set"))
	}
}

// isProgram reports whether Linux or macOS can run a file: a script, or an ELF, Mach-O or universal binary.
func isProgram(content []byte) bool {
	starts := []string{"#!", "\x7fELF", "\xcf\xfa\xed\xfe", "\xca\xfe\xba\xbe"}
	return slices.ContainsFunc(starts, func(start string) bool { return bytes.HasPrefix(content, []byte(start)) })
}
