package local

// On Linux, every account can read the service's settings and its options file. This file moves an invite, and the
// proxy's password, from there to their private files. The sandboxed service cannot do that, so root does it before
// each start.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/membership/invite"
	"pace-node/internal/transport/proxy"
	"pace-node/internal/util/textfile"
)

// HideSecretsFlag runs HideSecrets. It is only for the service's unit, and the packages' scripts.
const HideSecretsFlag = "--hide-secrets"

// secretOption is an option whose secret has a private file.
type secretOption struct {
	name, what string
	// public returns the value that may stay in the settings.
	public func(value string) string
	// store puts the secret of the value that is in effect into its private file. It may return a notice.
	store func(context.Context, *Machine) (string, error)
}

var secretOptions = []secretOption{
	{name: "proxy", what: "the proxy's password", public: withoutPassword, store: storeConfiguredPassword},
	{name: "join", what: "the invite", public: withoutInvite, store: storeConfiguredInvite},
}

// HideSecrets moves the secrets out of the service's settings, and reports each change to log.
// After an error, the setting stays as it is, so the node still gets it, and warns of it.
func HideSecrets(ctx context.Context, h host.Host, log io.Writer) error {
	inFile, isInFile := h.(settingsInFile)
	if !isInFile || os.Geteuid() != 0 {
		return nil
	}
	// Root must not act on what another account may have written, such as an invite with that account's signing key.
	settingsFile := inFile.SettingsFile()
	if host.Exists(settingsFile) && othersCanChange(settingsFile) {
		return nil
	}
	settings, _, err := config.Parse(nil, nil, h.StoredSettings, config.ReadFile) // without flags and environment
	if err != nil || (settings.File != "" && othersCanChange(settings.File)) {
		return nil // The node reports invalid settings, and the doctor reports unsafe files.
	}

	// The options file goes first. After a crash, its value must not take the place of one that has overridden it.
	places := []settingsPlace{optionsFile(settings.File), envFile(settingsFile)}
	m := New(h, settings)
	for _, option := range secretOptions {
		if hideErr := m.hide(ctx, option, places, log); hideErr != nil {
			err = errors.Join(err, fmt.Errorf("every account can still read %s: %w", option.what, hideErr))
		}
	}
	return err
}

func (m *Machine) hide(ctx context.Context, option secretOption, places []settingsPlace, log io.Writer) error {
	exposed := slices.DeleteFunc(slices.Clone(places), func(place settingsPlace) bool {
		info, err := os.Stat(place.path())
		if err != nil || !info.Mode().IsRegular() || info.Mode()&0o004 == 0 {
			return true
		}
		value := place.value(option.name)
		return option.public(value) == value
	})
	if len(exposed) == 0 {
		return nil
	}

	notice, err := option.store(ctx, m)
	if err != nil {
		return err
	}
	for _, place := range exposed {
		if err := place.set(option.name, option.public(place.value(option.name))); err != nil {
			return fmt.Errorf("cannot change %s: %w", place.path(), err)
		}
		fmt.Fprintf(log, "pace-node: moved %s out of %s, where every account could read it\n",
			option.what, place.path())
	}
	for line := range strings.Lines(notice) {
		fmt.Fprintln(log, "pace-node:", strings.TrimSpace(line))
	}
	return nil
}

func withoutInvite(value string) string {
	if invite.IsIn(value) {
		return ""
	}
	return value
}

// storeConfiguredInvite does nothing on a member. It needs no invite, and an upgrade must not make it trust a new key.
func storeConfiguredInvite(ctx context.Context, m *Machine) (notice string, err error) {
	if record, _, _ := m.readKey(); record.Established { // AcceptInvite reports a state that cannot be read.
		return "This machine is in a fleet, so the invite is deleted. If it has uses left, revoke it.", nil
	}
	inv, err := invite.Parse(m.Config.Join)
	if err != nil {
		return "", err
	}
	return m.AcceptInvite(ctx, inv)
}

func withoutPassword(value string) string {
	if parsed, err := proxy.Parse(value); err == nil && parsed.Password() != "" {
		return parsed.String()
	}
	return value
}

func storeConfiguredPassword(_ context.Context, m *Machine) (notice string, err error) {
	if m.Config.Proxy.Password() != "" { // Otherwise another setting overrides the one with the password.
		_, err = m.storeProxyPassword(m.Config.Proxy)
	}
	return "", err
}

// settingsPlace is a file with options.
type settingsPlace interface {
	path() string
	value(option string) string     // "" if the file cannot be read
	set(option, value string) error // an empty value removes the option
}

// envFile has lines such as PACE_JOIN=VALUE.
type envFile string

func (f envFile) path() string { return string(f) }

func (f envFile) value(option string) string {
	stored, _ := host.EnvFile{Path: f.path()}.Read()
	return stored["PACE_"+strings.ToUpper(option)].Value
}

func (f envFile) set(option, value string) error {
	file, key := host.EnvFile{Path: f.path()}, "PACE_"+strings.ToUpper(option)
	if value == "" {
		return file.Delete(key)
	}
	return file.Write(map[string]string{key: value})
}

// optionsFile is in YAML.
type optionsFile string

func (f optionsFile) path() string { return string(f) }

func (f optionsFile) value(option string) string {
	text, _ := config.ReadFile(f.path())
	return yamlValues(text)[option]
}

// set replaces only the text of that option, so that the administrator's comments and layout stay.
func (f optionsFile) set(option, value string) error {
	text, err := config.ReadFile(f.path())
	if err != nil {
		return err
	}
	text = textfile.Decode(text)
	wanted := yamlValues(text)

	// The old value may be in quotes or in a block, and may be folded over several lines.
	words := regexp.QuoteMeta(strings.Join(strings.Fields(wanted[option]), " "))
	old := `["']?` + option + `["']?\s*:\s*([>|][-+]?\s+)?["']?` + strings.ReplaceAll(words, " ", `\s+`) + `["']?`
	if value == "" {
		delete(wanted, option)
		text = regexp.MustCompile(old+`[ \t]*,?`).ReplaceAllLiteral(text, nil)
	} else {
		wanted[option] = value
		text = regexp.MustCompile(old).ReplaceAllLiteral(text, []byte(option+": "+strconv.Quote(value)))
	}

	if !maps.Equal(yamlValues(text), wanted) {
		return errors.New("the value is written in an unusual way, so delete it yourself")
	}
	return host.EnvFile{Path: f.path()}.Replace(string(text))
}

// yamlValues returns nothing for an invalid file, and "" for a list.
func yamlValues(text []byte) map[string]string {
	values := map[string]string{}
	nodes, _ := config.ReadMapping(text, config.MaxFile)
	for i := 0; i+1 < len(nodes); i += 2 {
		values[nodes[i].Value] = nodes[i+1].Value
	}
	return values
}
