package config

import (
	"runtime"
	"strconv"
)

// RemovalNotes says what applies in place of each setting that an install's "none" removes.
// People read "none" as "off" or "nobody", but the default may be the opposite.
func (c *Config) RemovalNotes() (notes []string) {
	_, declared := declare()
	for _, opt := range declared.all {
		if opt.isRemovalRequest(c.Flags[opt.name]) {
			notes = append(notes, "--"+opt.name+"=none restores the default: "+c.describeDefault(opt))
		}
	}
	return notes
}

// describeDefault returns the value of an option that nobody sets, or its meaning if the value alone says too little.
func (c *Config) describeDefault(opt *option) string {
	switch {
	case opt.name == "firewall-allow" && runtime.GOOS == "linux":
		return "pace-node adds no firewall rule, so your own rules decide who may connect"
	case opt.name == "config" && c.File != "":
		return c.File
	case opt.name == "discovery-reply-port" && c.DiscoveryReplyPort != 0:
		return strconv.Itoa(int(c.DiscoveryReplyPort))
	case defaultMeanings[opt.name] != "":
		return defaultMeanings[opt.name]
	}
	return opt.initial
}

var defaultMeanings = map[string]string{
	"state-dir":            "the system's state directory, with the identity that is stored there",
	"config":               "no file is read, so none of its settings apply",
	"name":                 "the host name",
	"advertise":            "the detected address",
	"ssh-port":             "pacectl ssh cannot reach this machine",
	"fleet-seed":           "no seeds of your own",
	"fleet-id":             "this machine is pinned to no fleet",
	"discovery-interface":  "all suitable interfaces. To turn discovery off, use --discovery=none",
	"discovery-reply-port": "any free port",
	"provision-helper":     "no helper",
	"provision-default":    "no answer without a helper",
	"provision-mode":       "auto, so this machine accepts values and signed work. To refuse those, use never",
	"provision-workers":    "32 machines at a time, and one run of the helper for each core",
	"provision-deny":       "only the built-in names are refused",
	"service-name":         "the system's usual name",
	"firewall-allow":       "all addresses may connect",
}
