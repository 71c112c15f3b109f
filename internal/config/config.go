// Package config turns flags, the environment, the service's stored settings and a YAML file into a Config.
// It opens nothing itself: the caller passes in the functions that read.
//
// To add an option, add a field to Config and a declaration to options.go.
package config

import "time"

// Config is the validated configuration of a node or a command.
type Config struct {
	StateDir string            // "" = the platform's default
	Name     string            // "" = the host name
	Labels   map[string]string // never nil

	Listen, ListenRaft string // [host]:port; port 0 = any free port
	Advertise          string // host[:port]; "" = detect the address
	AdminListen        string // [host]:port; "" = off

	Discovery           string   // [IPv4 address]:port; "" = off
	DiscoveryInterfaces []string // name, !name or pattern; empty = automatic
	DiscoveryReplyPort  uint16   // 0 = any free port
	DiscoveryLoopback   bool

	FleetSeeds []string // host:port each
	FleetID    string   // the pin, as formation.ParsePin reads it; "" = none
	Join       string   // an invite, which is a secret; "" = none

	LogLevel  string // debug, info, warn or error
	LogFormat string // text or json

	Provision ProvisionConfig

	ServiceName   string   // "" = the platform's default
	FirewallAllow []string // masked networks such as 10.0.0.0/8; empty = all

	Scheduler string // host:port of the machine that a command goes to; "" = this machine
	JSON      bool
	File      string // --config; "" = none

	Origins map[string]Origin   // where each option was set, by name; absent = OriginDefault
	Flags   map[string][]string // the values on the command line, by option name
}

// ProvisionConfig holds the --provision-* options.
type ProvisionConfig struct {
	Interval      time.Duration
	Workers       int // at least 1
	Queue         int // machines
	Helper        string
	HelperTimeout time.Duration
	Default       string // a helper's answer in JSON, or the path of one; "" = none
	Component     string
	Mode          string // auto, always or never
	PKI           bool
	Deny          []string // patterns, in addition to the built-in ones
}

// Origin says where an option was set. A higher Origin overrides a lower one.
type Origin uint8

// The origins.
const (
	OriginDefault Origin = iota
	OriginFile           // --config
	OriginStored         // the service's stored settings
	OriginEnv            // PACE_NAME
	OriginFlag           // the command line
)

// OneShot is a one-shot flag, such as --cluster-forget=ID.
type OneShot struct {
	Name string // without dashes; "" = run the node
	Arg  string // "" if the flag takes no value
}

// Stored is one stored setting and its location, such as "/etc/default/pace-node line 3".
type Stored = struct{ Value, Where string }
