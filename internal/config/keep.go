package config

import (
	"errors"
	"strings"
	"unicode"
)

// ServiceSetting is one setting that --install-service stores.
type ServiceSetting struct {
	Key    string   // such as PACE_FLEET_SEED
	Values []string // exactly one, unless List is set
	List   bool
}

// Text returns the values as one string, which Parse reads back as the same values.
func (s ServiceSetting) Text() string {
	if s.List && strings.ContainsFunc(strings.Join(s.Values, ""), unicode.IsSpace) {
		return strings.Join(s.Values, "\n") + "\n"
	}
	return strings.Join(s.Values, " ")
}

// ServiceSettings returns the flags that --install-service stores.
// It passes paths through absolute, because the service starts in another directory. The error is a *InvalidError.
func (c *Config) ServiceSettings(absolute func(string) (string, error)) ([]ServiceSetting, error) {
	var kept []ServiceSetting
	_, declared := declare()
	for _, opt := range declared.all {
		values := c.Flags[opt.name]
		if values == nil || opt.has(notStored|perCommand|oneShot) {
			continue
		}

		if opt.has(isPath) {
			path, err := absolute(values[0])
			if opt.has(secret) && isInlineJSON(values[0]) {
				err = errors.New("other accounts can read stored settings; give the path of a private JSON file")
			}
			if err != nil {
				return nil, setting{option: opt, origin: OriginFlag}.refuse(values[0], err)
			}
			values = []string{path}
		}

		kept = append(kept, ServiceSetting{Key: opt.key(OriginStored), Values: values, List: opt.list})
	}
	return kept, nil
}

// IgnoredByInstall returns the names of the settings in the environment, which --install-service ignores.
func IgnoredByInstall(env func(string) (string, bool)) []string {
	var names []string
	_, declared := declare()
	for _, opt := range declared.all {
		if name := opt.key(OriginStored); name != "" {
			if s, _ := env(name); s != "" {
				names = append(names, name)
			}
		}
	}
	return names
}
