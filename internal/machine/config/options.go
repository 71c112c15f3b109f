package config

import (
	"time"

	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/transport/proxy"
)

// Config is the validated configuration of a node or a command.
type Config struct {
	StateDir string // "" = the platform's default
	Name     string // "" = the host name

	Listen, ListenRaft string // [host]:port; port 0 = any free port
	ListenPublic       string // a second [host]:port like Listen, and the one to advertise; "" = none
	Advertise          string // host[:port]; "" = detect the address
	AdminListen        string // [host]:port; "" = off
	SSHPort            uint16 // of this machine's sshd; 0 = voters cannot connect to it

	Proxy proxy.Proxy // for connections to voters and seeds; it may hold a password

	Discovery           string   // [IPv4 address]:port; "" = off
	DiscoveryInterfaces []string // name, !name or pattern; empty = automatic
	DiscoveryReplyPort  uint16   // 0 = any free port
	DiscoveryLoopback   bool     // find only nodes on this machine, for tests

	FleetSeeds []string // machines to contact first; host:port each
	FleetID    string   // the only fleet to join, as ID@KEY[,KEY...]; "" = any
	Join       string   // an invite, which is a secret; "" = none

	LogLevel  string // debug, info, warn or error
	LogFormat string // text or json

	Provision ProvisionConfig

	ServiceName   string   // "" = the platform's default
	FirewallAllow []string // masked networks such as 10.0.0.0/8; empty = the system's default

	// SendTo is the host:port of the machine that a command is sent to; "" = this machine.
	// The specification fixes the name of its flag, --scheduler.
	SendTo string

	JSON  bool
	Yes   bool   // --reset-identity and --purge do not ask
	Purge bool   // --uninstall-service also deletes all data
	File  string // --config; "" = none

	Sources map[string]Source   // where each option was set, by name; absent = SourceDefault
	Flags   map[string][]string // the values on the command line, by option name

	Warnings []*InvalidError // about settings that are accepted, but may be misread
}

// ProvisionMode says when a machine asks to be provisioned.
type ProvisionMode string

// The values of --provision-mode.
const (
	ProvisionAuto   ProvisionMode = "auto"
	ProvisionAlways ProvisionMode = "always"
	ProvisionNever  ProvisionMode = "never"
)

// ProvisionConfig holds the --provision-* options.
type ProvisionConfig struct {
	Interval      time.Duration
	Workers       int // 0 unless the option is given
	Queue         int // the work queue's capacity; 0 = room for a whole fleet; only simulations set it
	Helper        string
	HelperTimeout time.Duration
	Default       string // a helper's answer in JSON, or the path of one; "" = none
	Component     string // a name in each startup event; the leader ignores an event unless the name is its own
	Mode          ProvisionMode
	Deny          []string // patterns of certificate names to refuse, in addition to the built-in ones
}

// declare returns all options and one-shot flags, bound to a new Config that holds the defaults.
// A one-shot flag runs one command in place of the node.
//
// The arguments of add are the flag's name, its field with the function that validates it, its help, and its traits.
// A trait is a special rule for one option, such as secret or isPath; see the type trait.
// The arguments of oneShot are the flag's name, the check of its value (nil if it takes none), and its help.
func declare() (*Config, *options) {
	c := &Config{
		Sources: map[string]Source{},
		Flags:   map[string][]string{},

		Listen:      ":6674",
		ListenRaft:  ":6680",
		Discovery:   ":6681",
		AdminListen: "127.0.0.1:" + DefaultAdminPort,
		LogLevel:    "info",
		LogFormat:   "text",

		Provision: ProvisionConfig{
			Interval:      time.Minute,
			HelperTimeout: 10 * time.Second,
			Component:     wire.ComponentProvision,
			Mode:          ProvisionAuto,
		},
	}

	o := &options{}
	o.declareNode(c)
	o.declareEnrollment(c)
	o.declareProvisioning(&c.Provision)
	o.declareCommands(c)
	return c, o
}

func (o *options) declareNode(c *Config) {
	o.group("This machine")
	o.add("state-dir=DIR", text(&c.StateDir, checkPath), "where to keep identity and state", isPath)
	o.add("config=FILE", text(&c.File, checkPath), "read options from a YAML file", isPath, notInFile)
	o.add("name=NAME", text(&c.Name, checkName), "machine name (default: the host name)")
	o.add("log-level=LEVEL", choice(&c.LogLevel, "debug", "info", "warn", "error"), "debug, info, warn or error")
	o.add("log-format=FORMAT", choice(&c.LogFormat, "text", "json"), "text or json")

	o.group("Network")
	o.add("listen=[IP]:PORT", text(&c.Listen, checkListen), "where other machines connect")
	o.add("listen-public=[IP]:PORT", text(&c.ListenPublic, checkListen),
		"also listen here, such as :443, and advertise this port", emptyIsOff)
	o.add("listen-raft=[IP]:PORT", text(&c.ListenRaft, checkListen), "where other voters connect")
	o.add("advertise=HOST[:PORT]", text(&c.Advertise, checkAdvertise), "address that others dial (default: detected)")
	o.add("admin-listen=[IP]:PORT", text(&c.AdminListen, checkListen),
		`metrics, health, dashboard; "" is off`, emptyIsOff)
	o.add("ssh-port=PORT", number(&c.SSHPort, 0, 65535),
		"experimental: let pacectl ssh reach the sshd on this port (default: off)")
	o.add("proxy=URL", typed(&c.Proxy, proxy.Parse),
		"reach voters and seeds through http://[USER:PASSWORD@]HOST:PORT", secret, notStored, emptyIsOff)

	o.group("Discovery and formation")
	o.add("fleet-seed=HOST[:PORT]", list(&c.FleetSeeds, formation.ParseSeed), "machines to contact first")
	o.add("fleet-id=ID@KEY,...", text(&c.FleetID, checkPin), "join only this fleet; see pacectl node on a voter")
	o.add("discovery=[IP]:PORT", text(&c.Discovery, checkDiscovery), `UDP address for beacons; "" is off`, emptyIsOff)
	o.add("discovery-interface=NAME", list(&c.DiscoveryInterfaces, parseInterface),
		"interfaces to use, such as eth* or !docker0", hasSpaces)
	o.add("discovery-reply-port=PORT", number(&c.DiscoveryReplyPort, 0, 65535),
		"UDP port for replies (default: any; packages use 6682)")
	o.add("discovery-loopback", boolean(&c.DiscoveryLoopback), "find only nodes on this machine, for tests")
}

func (o *options) declareEnrollment(c *Config) {
	o.group("Enrollment")
	o.add("join=INVITE", text(&c.Join, nil), "join with an invite from pacectl invite", secret, notStored)
	// --print-identity also prints the line "cluster-admit ID=HOST:PORT@KEY". That is the value for --cluster-admit,
	// with which an operator makes this machine a voter.
	o.oneShot("print-identity", nil,
		"print this machine's id and key, creating them if needed; its cluster-admit-learner line approves the "+
			"machine, and its cluster-admit line also makes it a voter")
	o.oneShot("enroll-list", nil, "list join requests")
	o.oneShot("enroll-approve=ID@KEY", checkIDAndKey, "approve a join request; compare the key first")
	o.oneShot("enroll-reject=ID@KEY", checkIDAndKey, "reject a join request")
	o.oneShot("enroll-auto-approve=TIME|off", checkAutoApprove, "approve every join request, for up to 24h")
	o.oneShot("cluster-admit=ID=HOST:PORT[@KEY]", checkVoter, "make a machine a voter")
	o.oneShot("cluster-admit-learner=ID[@KEY]", checkIDMaybeKey, "approve a machine in advance, or demote a voter")
	o.oneShot("cluster-forget=ID", checkID, "remove a machine and revoke its key permanently")
}

func (o *options) declareProvisioning(p *ProvisionConfig) {
	o.group("Work queue")
	o.add("provision-helper=COMMAND", text(&p.Helper, checkCommand),
		"prints a machine's configuration; runs without a shell", secret)
	o.add("provision-helper-timeout=TIME", duration(&p.HelperTimeout, 100*time.Millisecond, 10*time.Minute),
		"time limit for the helper, 100ms to 10m")
	o.add("provision-default=FILE|JSON", text(&p.Default, checkAnswer),
		"answer to use if there is no helper", isPath, secret)
	o.add("provision-mode=MODE", choice(&p.Mode, ProvisionAuto, ProvisionAlways, ProvisionNever),
		"auto, always (at each boot) or never")
	o.add("provision-interval=TIME", duration(&p.Interval, time.Minute, 24*time.Hour),
		"how often the leader looks for work, 1m to 24h")
	o.add("provision-workers=N", number(&p.Workers, 1, 1024), "machines at a time (default: 32, one helper a core)")
	o.add("provision-component=NAME", text(&p.Component, checkComponent),
		"name in startup events; the leader ignores other names")
	o.add("provision-deny=PATTERN", list(&p.Deny, parseDeny),
		"certificate names to refuse, besides *.privileged.*, *.mcollective, *.choria and *.pace")
}

func (o *options) declareCommands(c *Config) {
	o.group("Service")
	o.oneShot("install-service", nil, "install and start the service; store the other flags")
	o.oneShot("uninstall-service", nil, "remove the service; keep its state and settings")
	o.add("purge", boolean(&c.Purge), "with --uninstall-service: also delete its state, secrets and keys",
		perCommand, notInEnv)
	o.add("service-name=NAME", text(&c.ServiceName, checkServiceName), "use another name for the service", notInFile)
	o.add("firewall-allow=NETWORK", list(&c.FirewallAllow, parseNetwork),
		"open the firewall to these (default: Windows all, Linux none)", notInFile)

	o.group("For scripts")
	o.oneShot("print-surfaces", nil, "print the ports and sockets that the node opens")
	o.oneShot("check-arguments", nil, "only validate flags and PACE_NAME=VALUE arguments")
	o.oneShot("reset-identity", nil, "archive the identity; the next start creates one")
	o.add("yes", boolean(&c.Yes), "do not ask before a reset, a purge, or founding a separate fleet", perCommand)
	o.oneShot("cluster-status", nil, "print the fleet's machines, settings and warnings")
	// The specification fixes the name --scheduler. The flag only chooses the machine that gets the command.
	o.add("scheduler=HOST[:PORT]", typed(&c.SendTo, formation.ParseSeed),
		"send the command to another machine", perCommand)
	o.add("json", boolean(&c.JSON), "print the result or error as one JSON value", perCommand)
	o.oneShot("version", nil, "print the version")
	o.oneShot("help", nil, "print this help")
}
