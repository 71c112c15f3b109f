package windows

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/windows/registry"

	"pace-node/internal/machine/host"
)

// settingsKey is the registry key of the service's settings. It is opened with WOW64_64KEY, so that 32-bit and 64-bit
// programs see the same key.
const settingsKey = `Software\Pace\Node`

// settings implements host.SettingsStore with the registry. A text with line breaks is stored as a list of strings
// (REG_MULTI_SZ).
type settings struct{}

func (settings) String() string { return `HKLM\` + settingsKey }

// Read returns all settings by name, or nil if the registry key does not exist. If a value is invalid, Read returns an
// error and still returns all settings. The invalid setting is then empty. The error names only the last such value.
func (s settings) Read() (map[string]host.Setting, error) {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, settingsKey, registry.QUERY_VALUE|registry.WOW64_64KEY)
	if errors.Is(err, registry.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s, err)
	}
	defer key.Close()

	values := map[string]host.Setting{}
	names, err := key.ReadValueNames(-1) // -1 reads all names.
	for _, name := range names {
		text, invalid := readValue(key, name)
		if invalid != nil {
			err = fmt.Errorf("%s: value %q: %w; delete it, or write it as text", s, name, invalid)
		}
		values[name] = host.Setting{Value: text, Where: s.String()}
	}
	return values, err
}

// readValue returns a list, a number or a string as text. Group policies and administrators use all of these types.
func readValue(key registry.Key, name string) (string, error) {
	if lines, _, err := key.GetStringsValue(name); err == nil {
		return joinLines(lines), nil
	}
	if number, _, err := key.GetIntegerValue(name); err == nil {
		return strconv.FormatUint(number, 10), nil
	}
	text, kind, err := key.GetStringValue(name)
	if err == nil && kind == registry.EXPAND_SZ {
		return registry.ExpandString(text)
	}
	return text, err
}

// Write stores these settings, and leaves all others as they are. If one setting fails, it still writes the rest.
func (settings) Write(values map[string]string) error {
	key, _, err := registry.CreateKey(registry.LOCAL_MACHINE, settingsKey, registry.SET_VALUE|registry.WOW64_64KEY)
	if err != nil {
		return err
	}
	defer key.Close()

	for name, text := range values {
		if strings.Contains(text, "\n") {
			err = errors.Join(err, key.SetStringsValue(name, splitLines(text)))
		} else {
			err = errors.Join(err, key.SetStringValue(name, text))
		}
	}
	return err
}

// Snapshot returns a function that deletes the values that are new by then, and writes back those that have changed.
// It writes what Read has returned. So a number becomes text, and a variable such as %COMPUTERNAME% is expanded.
func (s settings) Snapshot() (restore func() error, err error) {
	old, err := s.Read()
	if err != nil {
		return nil, err
	}
	return func() error { return s.restore(old) }, nil
}

func (s settings) restore(old map[string]host.Setting) error {
	current, err := s.Read()
	if err != nil {
		return err
	}
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, settingsKey, registry.SET_VALUE|registry.WOW64_64KEY)
	if err != nil {
		return err
	}
	defer key.Close()

	changed := map[string]string{}
	for name, setting := range current {
		switch before, existed := old[name]; {
		case !existed:
			err = errors.Join(err, key.DeleteValue(name))
		case before.Value != setting.Value:
			changed[name] = before.Value
		}
	}
	return errors.Join(err, s.Write(changed))
}

// joinLines puts a line break after every line, also after the last. Write recognizes a list by its line breaks, so a
// list of one item is then still stored as a list.
func joinLines(lines []string) string { return strings.Join(append(lines, ""), "\n") }

// splitLines drops empty lines. In a REG_MULTI_SZ, an empty string marks the end of the list.
func splitLines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}
