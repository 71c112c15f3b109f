package fleet

import (
	"slices"
	"strconv"
	"strings"

	"pace-node/internal/wire"
)

// SettingKind is the shape of a setting's value.
type SettingKind string

// Setting kinds.
const (
	SettingNumber SettingKind = "number"
	SettingSwitch SettingKind = "switch" // true or false
)

// Names of the settings.
const (
	SettingPerSource       = "enrollment.per-source"
	SettingProvisionPaused = "provision.paused"
)

// SettingRow is one row of the table of settings.
type SettingRow struct {
	Name     string
	Kind     SettingKind
	Min, Max int // of a number
	Default  string
	About    string
	Since    int // the format that brought it: who reads an older one would refuse it, and hold another state from then on
}

// Settings is the closed list of what may be set for the whole fleet. Any leader can change a setting, and every
// member can read it. A setting must never hold a command, a path or a secret.
var Settings = append([]SettingRow{
	{SettingPerSource, SettingNumber, 1, 64, "4", "maximum number of waiting join requests from one source network", 1},
	{SettingProvisionPaused, SettingSwitch, 0, 0, "false", "pauses the configuration of machines", 1},
}, laterSettings...)

func lookupSetting(name string) *SettingRow {
	for i := range Settings {
		if Settings[i].Name == name {
			return &Settings[i]
		}
	}
	return nil
}

func compareSetting(s settingValue, name string) int { return strings.Compare(s.Name, name) }

func unknownSetting(name string) *refusal {
	names := make([]string, len(Settings))
	for i := range Settings {
		names[i] = Settings[i].Name
	}
	return refuse("The settings are: "+strings.Join(names, ", "), "there is no setting %q", clip(name))
}

// CheckSetting judges a setting before it is proposed; the error names the setting and its bounds.
func CheckSetting(name, value string) error {
	row := lookupSetting(name)
	r := unknownSetting(name)
	if row != nil {
		_, r = row.normal(value)
	}
	if r == nil {
		return nil
	}
	return wire.NewError(wire.CodeRefusedByRule, r.text, r.hint)
}

// normal returns the one spelling of a value; empty, or the default, is not kept.
// A refusal never repeats the value, which may be a secret.
func (s *SettingRow) normal(value string) (string, *refusal) {
	if value == "" {
		return "", nil
	}
	var r *refusal
	switch s.Kind {
	case SettingNumber:
		n, err := strconv.Atoi(value)
		if err != nil || n < s.Min || n > s.Max {
			r = refuse("Use a number from "+strconv.Itoa(s.Min)+" to "+strconv.Itoa(s.Max), "%s is out of range",
				s.Name)
			break
		}
		value = strconv.Itoa(n)
	case SettingSwitch:
		if value != "true" && value != "false" {
			r = refuse("Use true or false.", "%s has an invalid value", s.Name)
		}
	}
	if r != nil {
		return "", r
	}
	if value == s.Default {
		return "", nil
	}
	return value, nil
}

// Setting returns what a setting is now: what was set, else its default. ok is false for a name that is not in the list.
func (v *View) Setting(name string) (value string, ok bool) {
	row := lookupSetting(name)
	if row == nil {
		return "", false
	}
	if at, found := slices.BinarySearchFunc(v.settings, name, compareSetting); found {
		return v.settings[at].Value, true
	}
	return row.Default, true
}

// SettingSet reports whether a setting was given a value that is not its default.
func (v *View) SettingSet(name string) bool {
	_, found := slices.BinarySearchFunc(v.settings, name, compareSetting)
	return found
}

// Number returns a setting of kind number.
func (v *View) Number(name string) int {
	text, _ := v.Setting(name)
	n, _ := strconv.Atoi(text)
	return n
}

// Switch returns a setting of kind switch.
func (v *View) Switch(name string) bool {
	text, _ := v.Setting(name)
	return text == "true"
}
