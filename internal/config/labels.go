package config

import (
	"maps"
	"slices"
)

// MergeLabels adds the service's current labels to the --label flags, so that --install-service keeps them.
// A flag with an empty value, such as --label=role=, removes that label.
func (c *Config) MergeLabels(stored func() (map[string]Stored, error), readFile func(string) ([]byte, error)) error {
	if c.Flags["label"] == nil {
		return nil
	}

	// The other flags take part, because they may replace invalid settings. Invalid labels are not kept.
	args := []string{"--install-service"}
	for name, values := range c.Flags {
		for _, value := range values {
			if name != "label" && name != "install-service" {
				args = append(args, "--"+name+"="+value)
			}
		}
	}
	current, _, _ := Parse(args, nil, stored, readFile)

	merged := map[string]string{}
	maps.Copy(merged, current.Labels)
	for key, value := range c.Labels {
		merged[key] = value
		if value == "" {
			delete(merged, key)
		}
	}

	// Set them all again, because together they may be too many.
	clear(c.Labels)
	c.Flags["label"] = []string{}
	for _, key := range slices.Sorted(maps.Keys(merged)) {
		label := key + "=" + merged[key]
		if err := labels(c.Labels).set(label); err != nil {
			return &InvalidError{Key: "--label", Value: label, Why: err.Error()}
		}
		c.Flags["label"] = append(c.Flags["label"], label)
	}
	return nil
}
