package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"pace-node/internal/format/wire"
)

// Names of the settings.
const (
	SettingPerSource     = "enrollment.per-source"
	SettingRolloutPaused = "rollout.paused"
	SettingWaitWarning   = "rollout.warn-after-hours"
)

// SettingInfo describes a setting.
type SettingInfo struct {
	Name     string
	Help     string
	Default  string
	Min, Max int // of a number; both are 0 for a setting that is true or false
	Since    int // the Format (version of the state's rules) that introduced it
}

// Settings lists what may be set for the whole fleet. A setting needs no signature, so a hacked leader could change it.
// Every member can read it. So a setting must never hold a command, a path or a secret.
var Settings = append([]SettingInfo{
	{Name: SettingPerSource, Default: "4", Min: 1, Max: 64, Since: 1,
		Help: "how many join requests from one network may wait"},
	{Name: SettingRolloutPaused, Default: "false", Since: 1,
		Help: "whether the rollout is paused, including the provisioning queue"},
	{Name: SettingWaitWarning, Default: "168", Min: 1, Max: 365 * 24, Since: 1,
		Help: "status warns once a machine has waited this long for a change"},
}, testSettings...) // testSettings is empty, except with the build tag formatnext.

func lookupSetting(name string) *SettingInfo {
	for i := range Settings {
		if Settings[i].Name == name {
			return &Settings[i]
		}
	}
	return nil
}

// normalizeSetting returns the value to store, or "" for the default.
// A refusal never repeats the value, which may be a secret.
func normalizeSetting(name, value string) (string, *refusal) {
	setting := lookupSetting(name)
	switch {
	case setting == nil:
		return "", unknownSetting(name)
	case value == "":
		return "", nil
	case setting.Max > 0: // The setting is a number.
		n, err := strconv.Atoi(value)
		if err != nil || n < setting.Min || n > setting.Max {
			hint := fmt.Sprintf("Use a number from %d to %d", setting.Min, setting.Max)
			return "", refuse(hint, "%s is out of range", name)
		}
		value = strconv.Itoa(n)
	case value != "true" && value != "false":
		return "", refuse("Use true or false.", "%s has an invalid value", name)
	}

	if value == setting.Default {
		return "", nil
	}
	return value, nil
}

func unknownSetting(name string) *refusal {
	var names []string
	for _, setting := range Settings {
		names = append(names, setting.Name)
	}
	return refuse("The settings are: "+strings.Join(names, ", "), "there is no setting %q", clip(name))
}

// CheckSetting validates a setting before it is proposed.
func CheckSetting(name, value string) error {
	if _, r := normalizeSetting(name, value); r != nil {
		return wire.NewError(wire.CodeRefusedByRule, r.text, r.hint)
	}
	return nil
}

// Set changes a setting.
type Set struct {
	Name  string `json:"name"`
	Value string `json:"value,omitempty"` // empty for the default
}

func (c Set) apply(tx *transaction) *refusal {
	value, r := normalizeSetting(c.Name, c.Value)
	if r != nil {
		return r
	}

	tx.establish()
	// Pausing and resuming have their own actions in the audit log.
	switch {
	case c.Name != SettingRolloutPaused:
		tx.putSetting(c.Name, value)
		tx.audit(ActionSet, "", c.Name+"="+value)
	case value == "true":
		tx.pause(PausedByOperator)
		tx.audit(ActionQueuePause, "", "")
	default:
		tx.resume()
		tx.audit(ActionQueueResume, "", "")
	}
	return nil
}

// putSetting stores a value from normalizeSetting.
func (tx *transaction) putSetting(name, value string) {
	tx.data.Settings = maps.Collect(maps.All(tx.data.Settings)) // Unlike maps.Clone, this never returns nil.
	tx.data.Settings[name] = value
	if value == "" {
		delete(tx.data.Settings, name)
	}
}

// Setting returns a setting's value or default. It returns "" for an unknown name.
func (v *View) Setting(name string) string {
	if s := lookupSetting(name); s != nil {
		return cmp.Or(v.data.Settings[name], s.Default)
	}
	return ""
}

// SettingSet reports whether a setting differs from its default.
func (v *View) SettingSet(name string) bool { return v.data.Settings[name] != "" }

// Number returns a numeric setting.
func (v *View) Number(name string) int {
	n, _ := strconv.Atoi(v.Setting(name))
	return n
}

// Bool returns a boolean setting.
func (v *View) Bool(name string) bool { return v.Setting(name) == "true" }
