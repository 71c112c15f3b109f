package pack

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"pace-node/internal/util/bounded"
	"pace-node/internal/util/lazy"
	"pace-node/internal/util/textfile"
)

// This file keeps the passwords of Ansible's vaults out of a bundle, because every machine can read it.
// A password looks like any other text. So a file is refused if it has a usual name, or if Ansible's settings name it.

// vaultSetting finds the settings of ansible.cfg that name password files. It captures the value, with any
// comments and indented continuation lines.
var vaultSetting = lazy.Regexp(
	`(?mi)^[ \t]*vault_(?:password_file|identity_list)[ \t]*[=:](.*(?:\n[ \t]+[^=\n]*$)*)`)

// vaultPasswordName matches the usual names of a password file, which people also give on Ansible's command line.
var vaultPasswordName = lazy.Regexp(
	`(?i)(^|/)(\.?(ansible[-_.])?vault[-_.]?(pass|passwd|password|pwd?)|\.vault[-_.]?key)` +
		`([-_.](file|prod|production|staging|dev))?(\.txt)?(~|\.bak|\.old|\.orig)?$`)

var errVaultPassword = errors.New("it looks like an Ansible vault's password, and every machine can read a bundle; " +
	"move it elsewhere, or leave it out with --exclude, and send the password with pacectl secret set")

// checkVaultPasswords refuses the files that hold a vault's password.
// It accepts a program, because Ansible runs that to fetch the password from elsewhere.
func (f *loadedFolder) checkVaultPasswords() {
	f.findOperatorsVaultPasswords()

	for _, entry := range f.entries {
		// f.startable holds the result of isProgram for every regular file that was read.
		isExecutable, isFile := f.startable[entry.Name]
		if !isFile || isExecutable {
			continue
		}

		hasUsualName := vaultPasswordName().MatchString(entry.Name) && !samplePath().MatchString(entry.Name)
		if hasUsualName || slices.Contains(f.vaultPasswords, f.git.key(entry.Name)) {
			f.refuse(entry.Name, errVaultPassword)
		}
	}
}

// findVaultPasswordsInConfig records the password files that an ansible.cfg in the packed folder names.
func (f *loadedFolder) findVaultPasswordsInConfig(name string, content []byte) {
	files := vaultFilesInConfig(filepath.Join(f.folder, path.Dir(name)), content)
	f.addVaultPasswords(slices.DeleteFunc(files, f.isOutside))
}

// findOperatorsVaultPasswords records the password files that the operator's own variables and settings name.
func (f *loadedFolder) findOperatorsVaultPasswords() {
	// A variable may hold a relative path. Ansible may run in the packed folder or in the working directory: try both.
	workingDir, _ := os.Getwd() // Without it, only paths relative to the folder are found.
	for _, variable := range []string{"ANSIBLE_VAULT_PASSWORD_FILE", "ANSIBLE_VAULT_IDENTITY_LIST"} {
		f.addVaultPasswords(vaultFiles(f.folder, os.Getenv(variable)))
		f.addVaultPasswords(vaultFiles(workingDir, os.Getenv(variable)))
	}

	for _, name := range []string{"$ANSIBLE_CONFIG", "~/.ansible.cfg", "/etc/ansible/ansible.cfg"} {
		file := expandAnsiblePath(workingDir, name)
		// Follow a link that git cannot check, as in /etc with etckeeper. Otherwise the password could be packed.
		if err := CheckPath(file); err != nil && !errors.Is(err, errUncheckedLink) {
			continue // The path may lead through a link that is in git, and a commit could point that link anywhere.
		}
		if config, err := bounded.ReadFile(file, maxRules); err == nil {
			f.addVaultPasswords(vaultFilesInConfig(filepath.Dir(file), config))
		}
	}
}

// addVaultPasswords records the files that these absolute paths lead to.
func (f *loadedFolder) addVaultPasswords(files []string) {
	for _, file := range files {
		if target, err := filepath.EvalSymlinks(file); err == nil {
			name, _ := filepath.Rel(f.folder, target) // A name outside the folder matches no entry.
			f.vaultPasswords = append(f.vaultPasswords, f.git.key(filepath.ToSlash(name)))
		}
	}
}

// isOutside reports whether an absolute path is outside of the packed folder, or does not exist.
//
// It asks f.root, which never accesses anything outside of the folder.
// A hostile ansible.cfg could name /net/HOST/$TOKEN or \\HOST\$TOKEN. Variables in the path are expanded, so looking
// there would send the operator's $TOKEN to that host.
func (f *openedFolder) isOutside(file string) bool {
	name, err := filepath.Rel(f.folder, file)
	if err != nil {
		return true
	}
	_, err = f.root.Stat(name)
	return err != nil
}

// vaultFilesInConfig returns the files that an ansible.cfg in dir names as the vault's passwords.
func vaultFilesInConfig(dir string, config []byte) (files []string) {
	for _, setting := range vaultSetting().FindAllSubmatch(textfile.Decode(config), -1) {
		for line := range strings.SplitSeq(string(setting[1]), "\n") {
			value, _, _ := strings.Cut(line, ";") // A semicolon starts a comment.
			files = append(files, vaultFiles(dir, value)...)
		}
	}
	return files
}

// vaultFiles returns the files that a value of Ansible's settings may name, if Ansible runs in dir.
// The value is one path, or a list of FILE or ID@FILE with commas. The result has every possible reading of it.
func vaultFiles(dir, value string) []string {
	files := []string{expandAnsiblePath(dir, value)}
	for item := range strings.SplitSeq(value, ",") {
		_, afterID, _ := strings.Cut(item, "@")
		files = append(files, expandAnsiblePath(dir, item), expandAnsiblePath(dir, afterID))
	}
	return files
}

// expandAnsiblePath returns the absolute path that Ansible means by file, if it runs in dir.
func expandAnsiblePath(dir, file string) string {
	file = os.ExpandEnv(strings.Trim(file, " \t\r\"'"))
	file = strings.ReplaceAll(file, "{{CWD}}", dir)

	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(file, "~/") {
		return filepath.Join(home, file[1:])
	}
	if filepath.IsAbs(file) {
		return filepath.Clean(file)
	}
	return filepath.Join(dir, file)
}
