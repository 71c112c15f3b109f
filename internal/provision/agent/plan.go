package agent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/wire"
)

// Limits of a configuration. The size limit of wire.VerbWork bounds the contents.
const (
	maxSettings    = 4096
	maxSettingName = 256
	maxClaims      = 64 << 10
	maxPolicies    = 256 // of each kind
	maxFiles       = 1024
	maxPath        = 512 // with the state directory in front, this stays below the 1,024 of macOS
	maxPathPart    = 255
	maxDepth       = 16
)

const (
	secretMode fs.FileMode = 0o600
	publicMode fs.FileMode = 0o644
	keyFile                = "ssl/private.pem"
)

// file is one file of a configuration.
type file struct {
	path string // relative, with "/"
	mode fs.FileMode
	text string
}

// plan validates a configuration, and returns its files sorted by path.
func plan(b *wire.ConfigureBody) ([]file, error) {
	var all []file
	for _, part := range []func(*wire.ConfigureBody) ([]file, error){settingFiles, tlsFiles, policyFiles, extraFiles} {
		files, err := part(b)
		if err != nil {
			return nil, err
		}
		all = append(all, files...)
	}
	slices.SortFunc(all, func(a, b file) int { return strings.Compare(a.path, b.path) })
	return all, checkClashes(all, runtime.GOOS)
}

func settingFiles(b *wire.ConfigureBody) ([]file, error) {
	if n := len(b.Configuration); n == 0 || n > maxSettings {
		return nil, fmt.Errorf(`"configuration" has %d settings; it needs 1 to %d`, n, maxSettings)
	}
	for name := range b.Configuration {
		if name == "" || len(name) > maxSettingName || !wire.ValidText(name) {
			return nil, fmt.Errorf("the setting %.128q needs a printable name of 1 to %d bytes", name, maxSettingName)
		}
	}
	var settings bytes.Buffer
	encoder := json.NewEncoder(&settings)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(b.Configuration); err != nil {
		return nil, err
	}
	files := []file{{"configuration.json", secretMode, settings.String()}}

	switch claims := string(b.ServerClaims); {
	case claims == "" || claims == "null":
		return files, nil
	case claims[0] != '{' || len(claims) > maxClaims:
		return nil, fmt.Errorf(`"server_claims" must be an object of at most %d bytes`, maxClaims)
	default:
		return append(files, file{"server_claims.json", secretMode, claims + "\n"}), nil
	}
}

func policyFiles(b *wire.ConfigureBody) (files []file, _ error) {
	for suffix, policies := range map[string]map[string]string{".policy": b.ActionPolicies, ".rego": b.OPAPolicies} {
		if len(policies) > maxPolicies {
			return nil, fmt.Errorf("there are %d %s policies; the limit is %d", len(policies), suffix, maxPolicies)
		}
		for name, text := range policies {
			plain := checkPath(name, runtime.GOOS) == nil && !strings.Contains(name, "/")
			if !plain || path.Ext(name) != suffix || name == suffix {
				return nil, fmt.Errorf("the policy %.128q needs a plain file name that ends in %s", name, suffix)
			}
			files = append(files, file{"policies/" + name, secretMode, text})
		}
	}
	return files, nil
}

func extraFiles(b *wire.ConfigureBody) (files []file, _ error) {
	if len(b.Files) > maxFiles {
		return nil, fmt.Errorf(`"files" has %d entries; the limit is %d`, len(b.Files), maxFiles)
	}
	for name, f := range b.Files {
		if err := checkPath(name, runtime.GOOS); err != nil {
			return nil, fmt.Errorf(`"files" has the path %.128q, which %w`, name, err)
		}
		mode, ok := parseMode(f.Mode)
		if !ok {
			return nil, fmt.Errorf("the file %.128q has the mode %.16q; use four octal digits from 0400 to 0755",
				name, f.Mode)
		}
		files = append(files, file{"files/" + name, mode, f.Text})
	}
	return files, nil
}

// parseMode accepts a mode that lets the owner read, and nobody else write. The default is secretMode.
func parseMode(s string) (fs.FileMode, bool) {
	if s == "" {
		return secretMode, true
	}
	n, err := strconv.ParseUint(s, 8, 32)
	return fs.FileMode(n), err == nil && len(s) == 4 && n&^0o755 == 0 && n&0o400 != 0
}

// checkPath validates a relative path for an operating system.
func checkPath(name, goos string) error {
	switch {
	case path.IsAbs(name):
		return errors.New("is absolute; use a relative path")
	case !wire.ValidText(name) || strings.Contains(name, `\`):
		return errors.New("contains a control character or a backslash")
	case !fs.ValidPath(name) || name == ".":
		return errors.New(`has a part that is empty, "." or ".."`)
	case len(name) > maxPath || strings.Count(name, "/") >= maxDepth:
		return fmt.Errorf("has more than %d bytes or %d parts", maxPath, maxDepth)
	case !filepath.IsLocal(name):
		return errors.New("names a drive or a device")
	}
	for part := range strings.SplitSeq(name, "/") {
		if len(part) > maxPathPart {
			return fmt.Errorf("has a part longer than %d bytes", maxPathPart)
		}
		if goos == "windows" && (strings.ContainsAny(part, `<>:"|?*`) || strings.TrimRight(part, ". ") != part) {
			return errors.New("is not a valid name on Windows")
		}
	}
	return nil
}

// checkClashes refuses two names for one file, and a file that is also a folder.
func checkClashes(files []file, goos string) error {
	taken := map[string]bool{}
	for _, f := range files {
		name := f.path
		if goos == "windows" || goos == "darwin" {
			name = strings.ToLower(name)
		}
		if taken[name] {
			return fmt.Errorf("%.128q differs from another name only in case", f.path)
		}
		taken[name] = true
	}
	for name := range taken {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			if taken[dir] {
				return fmt.Errorf("the path %.128q goes through %.128q, which is a file", name, dir)
			}
		}
	}
	return nil
}
