package doctor

import (
	"net/netip"
	"slices"
	"time"
)

// Facts describes this machine. Unknown values are zero.
type Facts struct {
	Now        time.Time
	Node       *Node // nil if the node does not answer
	Silent     Silent
	State      State
	Ports      []Port
	Interfaces []Interface
	Firewall   Firewall
	SRVErr     string // why the DNS lookup of seeds failed
}

// Silent says why the node does not answer.
type Silent struct {
	Forbidden  bool   // this account may not use the node's socket
	Service    string // "" if no service is installed
	Running    bool   // according to the service manager
	Start, Log string // commands that start the service and show its log
	Err        string
}

// Condition is a condition that the node has raised.
type Condition struct{ ID, Severity, Detail, Remedy string }

// Node is what the running node reports.
type Node struct {
	Mode, Version             string
	Conditions                []Condition
	Leader                    bool // it leads, or hears a leader
	VotersHeard, VotersTotal  int
	Members                   int
	Discovery                 bool // it uses beacons on a real network
	BeaconsSent, BeaconsHeard uint64
	Unproven                  []netip.Addr // sources of beacons that were never authenticated
	Sessions                  []Session
	Joins                     string // the endpoint at which it asks to join
	Approver                  string // the name of the leader that has its join request
	Advertised                string // host:port
}

// alone reports whether a node runs that has found no fleet.
func (n *Node) alone() bool { return n != nil && n.Mode == "solitary" }

func (n *Node) raises(ids ...string) bool {
	return n != nil && slices.ContainsFunc(n.Conditions, func(c Condition) bool { return slices.Contains(ids, c.ID) })
}

// Session is a connection with another machine.
type Session struct {
	Address    string
	ClockAhead time.Duration // the other clock minus this one
	Seen       string        // this machine's address as the other machine sees it
}

// State describes the state directory.
type State struct {
	Path            string
	Absent          bool
	Refused, Remedy string // why a node would refuse the directory, and the fix
	Unknown         string // why it could not be checked
	Free, Size      uint64 // bytes of its disk
	Low             bool
}

// Port is a port that the node uses. It is tested only while no node runs.
type Port struct {
	Proto  string // tcp or udp
	Number uint16
	Flag   string // the option that sets it
	Public bool   // other machines connect to it
	Taken  bool
	Holder string // the program and process that have it
	Err    string // any other reason why it cannot be opened
}

// Interface is one address of a network interface.
type Interface struct {
	Name    string
	Addr    netip.Prefix
	Used    bool // the node sends beacons on it
	Virtual bool // it belongs to containers or virtual machines
}

// Firewall is this machine's active input firewall.
type Firewall struct {
	Kind                 string // firewalld, ufw, nft, iptables, windows or macos; "" if none was found
	Family, Table, Chain string // the nft chain that drops packets
	Admits               bool   // it has a rule for the node
	Hidden               bool   // this account may not read the rules
	Program              string // the node's executable
}
