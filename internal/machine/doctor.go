package machine

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/config"
	"pace-node/internal/doctor"
	"pace-node/internal/formation"
	"pace-node/internal/host"
	"pace-node/internal/probe"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
)

// Times of a look.
const (
	// seedTime bounds the look at one seed, and a question to DNS.
	seedTime = 5 * time.Second
	// firewallTime bounds the questions to firewalls.
	firewallTime = 10 * time.Second
)

// eyes are how a look sees; a test has others.
type eyes struct {
	srv        func(ctx context.Context, service, proto string) (suffix string, records []transport.SRV, err error)
	endpoint   func(ctx context.Context, endpoint string) probe.Endpoint
	dials      func(ctx context.Context, endpoint string) error
	beacon     func(ctx context.Context, address string) error
	interfaces func(transport.InterfaceRules) ([]transport.InterfaceChoice, string, error)
	run        host.Runner
}

func realEyes() eyes {
	return eyes{transport.LookupSRV, probe.AskEndpoint, probe.Dials, probe.AskBeacon, transport.CurrentInterfaces, host.Run}
}

// Diagnose collects what is known of this machine, has it judged, and makes the document of it.
func (m *Machine) Diagnose(ctx context.Context, host string, ask api.DoctorAsk) (api.DoctorReport, error) {
	looks := map[string]string{}
	if host != "" {
		r, err := m.collectRemote(ctx, host, ask, realEyes())
		if err != nil {
			return api.DoctorReport{}, err
		}
		for _, c := range doctor.RemoteChecks {
			looks[c.Name] = c.Looks
		}
		d := reportOf(looks, doctor.ExamineRemote(&r))
		d.Target = host
		return d, nil
	}
	for _, c := range doctor.Checks {
		looks[c.Name] = c.Looks
	}
	f := m.collect(ctx, ask, realEyes())
	return reportOf(looks, doctor.Examine(&f)), nil
}

func (m *Machine) collect(ctx context.Context, ask api.DoctorAsk, see eyes) doctor.Facts {
	f := doctor.Facts{Now: time.Now()}
	ask.Progress("asking the node")
	node := m.askNode(ctx, ask, &f)
	m.lookAtState(&f)
	m.lookAtPorts(ctx, node, &f)
	if node != nil {
		f.Interfaces = listInterfaces(node, see)
	}
	ask.Progress("checking the firewall")
	m.lookAtFirewall(ctx, see, &f)
	if node != nil && node.Mode == formation.Solitary.String() && !onLoopback(node) {
		ask.Progress("asking DNS")
		ctx, cancel := context.WithTimeout(ctx, seedTime)
		defer cancel()
		_, _, err := see.srv(ctx, formation.SRVService, formation.SRVProto)
		f.SRVErr = textOf(err)
	}
	return f
}

// reportOf makes the document of findings.
func reportOf(looks map[string]string, findings []doctor.Finding) api.DoctorReport {
	d := api.DoctorReport{Verdict: doctor.Worst(findings).String()}
	for _, f := range findings {
		remedy := api.Command(f.Remedy, f.Args...)
		d.Findings = append(d.Findings, api.DoctorFinding{Check: f.Check, Looks: looks[f.Check],
			Verdict: f.Verdict.String(), Detail: f.Detail, Remedy: remedy})
	}
	return d
}

// askNode asks this machine's node, and where it does not answer the service manager.
func (m *Machine) askNode(ctx context.Context, ask api.DoctorAsk, f *doctor.Facts) *api.NodeStatus {
	node, err := ask.Node(ctx)
	if err != nil {
		st := m.state(ctx)
		f.Silent = doctor.Silent{Forbidden: errors.Is(err, fs.ErrPermission), Err: err.Error()}
		if m.Packaged && st.Installed {
			f.Silent.Service, f.Silent.Running, f.Silent.Start, f.Silent.Log = st.Name, st.Running, st.Start, st.Log
		}
		return nil
	}
	n := &doctor.Node{
		Mode: node.Mode, Version: node.Version, Leader: node.Leader != nil && node.View.LeaderSilentMS == 0,
		VotersHeard: node.View.VotersHeard, VotersTotal: node.View.VotersTotal, Members: node.Voters + node.Learners,
		Advertised: node.Endpoints.Advertised, Discovery: node.Discovery.On && !onLoopback(&node),
	}
	for _, c := range node.Conditions {
		n.Conditions = append(n.Conditions,
			doctor.Condition{ID: c.ID, Severity: c.Severity, Detail: c.Detail, Remedy: c.Remedy})
	}
	if node.Asks != nil {
		n.Joins, n.Approver = node.Asks.Endpoint, node.Asks.LeaderName
	}
	f.Node = n
	if facts, err := ask.Facts(ctx); err == nil {
		m.takeFacts(&facts, n)
	}
	return &node
}

// takeFacts keeps what the node has seen.
func (m *Machine) takeFacts(facts *api.NodeFacts, n *doctor.Node) {
	n.BeaconsSent, n.BeaconsHeard = facts.BeaconsSent, facts.BeaconsHeard
	for _, h := range facts.Heard {
		if a, err := netip.ParseAddr(h.Address); err == nil && !h.Proven {
			n.Unproven = append(n.Unproven, a)
		}
	}
	for _, s := range facts.Sessions {
		ahead := time.Duration(s.ClockAheadMS) * time.Millisecond
		n.Sessions = append(n.Sessions, doctor.Session{Address: s.Address, ClockAhead: ahead, Seen: s.Seen})
	}
}

func (m *Machine) lookAtState(f *doctor.Facts) {
	f.State.Path = m.Config.StateDir
	var h statedir.Health
	err := m.withState(func(statedir.Options) error {
		h = statedir.Examine(m.Config.StateDir)
		return nil
	})
	if err != nil {
		f.State.Unknown = whatOf(err)
		return
	}
	f.State.Absent, f.State.Free, f.State.Size, f.State.Low = h.Absent, h.Room.Free, h.Room.Size, h.Room.Low(false)
	switch {
	case h.Denied:
		f.State.Unknown = "this account may not read " + m.Config.StateDir
	case h.Err != nil:
		f.State.Refused, f.State.Remedy = whatOf(h.Err), remedyOf(h.Err)
	}
}

// whatOf and remedyOf take an error apart that says what mends it.
func whatOf(err error) string {
	if t := (interface{ What() string })(nil); errors.As(err, &t) {
		return t.What()
	}
	return err.Error()
}

func remedyOf(err error) string {
	if t := (interface{ Remedy() string })(nil); errors.As(err, &t) {
		return t.Remedy()
	}
	return ""
}

// surfaceFlags are the options that say where a surface is.
var surfaceFlags = map[string]string{
	config.SurfaceNode: "listen", config.SurfaceRaft: "listen-raft", config.SurfaceBeacon: "discovery", config.SurfaceReply: "discovery-reply-port",
	config.SurfaceAdmin: "admin-listen",
}

// lookAtPorts lists the node's ports. If no node runs, it tries to open each one.
func (m *Machine) lookAtPorts(ctx context.Context, node *api.NodeStatus, f *doctor.Facts) {
	var open map[string]string // The node may have been started with other flags.
	if node != nil {
		open = map[string]string{
			config.SurfaceNode: node.Endpoints.Listen, config.SurfaceRaft: node.Endpoints.Raft,
			config.SurfaceBeacon: node.Discovery.Listener, config.SurfaceReply: node.Discovery.Answering,
		}
	}
	for _, s := range m.Config.Surfaces() {
		if at, err := netip.ParseAddrPort(open[s.Name]); err == nil {
			s.Port = at.Port()
		}
		if s.Port == 0 {
			continue
		}
		p := doctor.Port{Proto: s.Proto, Number: s.Port, Flag: surfaceFlags[s.Name]}
		p.Public = s.Name != config.SurfaceAdmin
		if node == nil && !f.Silent.Forbidden {
			address := net.JoinHostPort(strings.TrimPrefix(s.Bind, "*"), s.PortText())
			b := probe.Bind(ctx, s.Proto, address, s.Name == config.SurfaceBeacon)
			p.Taken, p.Holder, p.Err = b.Taken, b.Holder, textOf(b.Err)
		}
		f.Ports = append(f.Ports, p)
	}
}

// onLoopback reports whether the node runs with --discovery-loopback.
func onLoopback(node *api.NodeStatus) bool {
	return slices.ContainsFunc(node.Discovery.Interfaces, func(i api.InterfaceStatus) bool {
		return i.Used && i.Name == transport.LoopbackName
	})
}

// listInterfaces returns this machine's addresses, or nil if the system does not list them.
func listInterfaces(node *api.NodeStatus, see eyes) (out []doctor.Interface) {
	choices, route, err := see.interfaces(transport.InterfaceRules{})
	if err != nil {
		return nil
	}
	for _, c := range choices {
		used := slices.ContainsFunc(node.Discovery.Interfaces, func(i api.InterfaceStatus) bool {
			return i.Used && i.Name == c.Name && i.Address == c.Addr.String()
		})
		virtual := c.Name != route && transport.IsVirtual(c.Name)
		out = append(out, doctor.Interface{Name: c.Name, Addr: c.Addr, Used: used, Virtual: virtual})
	}
	return out
}

func (m *Machine) lookAtFirewall(ctx context.Context, see eyes, f *doctor.Facts) {
	ctx, cancel := context.WithTimeout(ctx, firewallTime)
	defer cancel()
	program, err := os.Executable()
	if err != nil {
		program = "pace-node"
	}
	w := probe.AskFirewall(ctx, runtime.GOOS, program, see.run)
	f.Firewall = doctor.Firewall{Kind: w.Kind, Family: w.Family, Table: w.Table, Chain: w.Chain, Admits: w.Admits,
		Program: program, Hidden: runtime.GOOS == "linux" && m.host.Ordinary()}
}
