package config

import (
	"strconv"
	"strings"
)

// Scopes say who can reach a port if no firewall is in the way.
const (
	ScopeLoopback = "loopback" // this machine
	ScopeSegment  = "segment"  // the local networks
	ScopeNetwork  = "network"  // any machine with a route
)

// A surface is a port that the node opens. These are their names in --print-surfaces and in firewall rules.
const (
	SurfaceNode   = "node"             // --listen
	SurfacePublic = "public"           // --listen-public
	SurfaceRaft   = "raft"             // --listen-raft
	SurfaceBeacon = "discovery-beacon" // --discovery
	SurfaceReply  = "discovery-reply"  // --discovery-reply-port
	SurfaceAdmin  = "admin"            // --admin-listen
)

// Surface is one port that a node opens.
type Surface struct {
	Name  string
	Proto string // tcp or udp
	Port  uint16 // 0 = any free port
	Bind  string // an address of this machine, or "*" for all
	Scope string
}

// PortText returns the port as a number, or "any".
func (s Surface) PortText() string {
	if s.Port == 0 {
		return "any"
	}
	return strconv.Itoa(int(s.Port))
}

// ReachableByOthers reports whether other machines can reach the surface.
func (s Surface) ReachableByOthers() bool { return s.Scope != ScopeLoopback }

// Surfaces lists the node's ports. It includes the raft port on a learner, because a promotion opens it.
func (c *Config) Surfaces() []Surface {
	var surfaces []Surface
	add := func(name, proto, scope, address string) {
		host, port, ok := splitListen(address)
		if !ok {
			return // turned off
		}
		localDiscovery := scope == ScopeSegment && c.DiscoveryLoopback
		if isLoopback(address) || localDiscovery {
			scope = ScopeLoopback
		}
		surfaces = append(surfaces, Surface{Name: name, Proto: proto, Port: port, Bind: host, Scope: scope})
	}

	add(SurfaceNode, "tcp", ScopeNetwork, c.Listen)
	add(SurfacePublic, "tcp", ScopeNetwork, c.ListenPublic)
	add(SurfaceRaft, "tcp", ScopeNetwork, c.ListenRaft)
	if host, _, on := strings.Cut(c.Discovery, ":"); on {
		add(SurfaceBeacon, "udp", ScopeSegment, c.Discovery)
		add(SurfaceReply, "udp", ScopeSegment, host+":"+strconv.Itoa(int(c.DiscoveryReplyPort)))
	}
	add(SurfaceAdmin, "tcp", ScopeNetwork, c.AdminListen)
	return surfaces
}
