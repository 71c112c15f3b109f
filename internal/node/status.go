package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/follow"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/statedir"
	"pace-node/internal/version"
	"pace-node/internal/wire"
)

// own is formation's record, asked of the loop.
func (n *Node) own(ctx context.Context) (formation.Own, error) {
	var own formation.Own
	err := n.ask(ctx, func(time.Time) { own = n.form.Own() })
	return own, err
}

// pictured says how old the picture is that a document shows.
func (n *Node) pictured() api.View {
	v := n.view.Load()
	out := api.View{Mode: n.mode.Load().String(), Leads: n.isLeader(), Epoch: v.Epoch(), Revision: v.Revision(), VotersTotal: len(v.Voters())}
	out.Behind = n.behind(v)
	b := n.serving.Load()
	switch {
	case b == nil:
	case b.learner != nil:
		out.AsOfMS = b.silent(time.Now()).Milliseconds()
		if silent := n.leaderSilent(); silent > follow.SilenceLimit {
			out.LeaderSilentMS = silent.Milliseconds()
		}
	default:
		if silent := b.cons.LastContact(); silent > tellSilence {
			out.LeaderSilentMS = silent.Milliseconds()
		}
		out.VotersHeard = 1
	}
	for _, m := range v.Voters() {
		if m.ID != n.id && n.hub.ByKey(m.Key) != nil {
			out.VotersHeard++
		}
	}
	return out
}

func (n *Node) leaderDoc() *api.Machine {
	l := n.leader()
	if l.id == "" {
		return nil
	}
	m, _ := n.view.Load().Member(l.id)
	return &api.Machine{ID: l.id, Name: m.Name, Endpoint: l.endpoint}
}

// Status implements api.Backend.
func (n *Node) Status(ctx context.Context, p api.Peer, r wire.StatusRequest) (json.RawMessage, error) {
	switch r.What {
	case "node":
		return n.nodeStatus(ctx)
	case "cluster":
		out, err := n.clusterStatus(ctx)
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "overview":
		return n.overview(ctx, p)
	case "recover":
		if !p.Local {
			return nil, wire.NewError(wire.CodeRefusedByRule, "a fleet cannot be recovered remotely",
				"On the machine that will be the voter, run: pacectl recover")
		}
		out, err := n.recoveryPreview(ctx)
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "doctor":
		if !p.Local {
			return nil, wire.NewError(wire.CodeRefusedByRule, "network diagnostics are only for local administrators",
				"On that machine, run: pacectl doctor")
		}
		out, err := n.seen(ctx)
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "invites":
		return n.listInvites()
	case "stale":
		out, err := n.staleMembers(ctx, r)
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "backup":
		if !p.Local {
			return nil, wire.NewError(wire.CodeRefusedByRule, "only local administrators can make a backup",
				"On that machine, run: pacectl backup FILE")
		}
		out, err := n.backupPart(r)
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "dashboard":
		if !p.Local {
			return nil, wire.NewError(wire.CodeRefusedByRule, "only local administrators can open the web page",
				"On that machine, run: pacectl dashboard")
		}
		out, err := n.dashboard()
		if err != nil {
			return nil, err
		}
		return encode(out)
	case "conditions":
		return encode(api.ConditionList{V: api.DocumentVersion, View: n.pictured(), Conditions: n.board.List()})
	case "audit":
		out := api.AuditList{V: api.DocumentVersion, View: n.pictured(), Entries: []api.AuditEntry{}}
		v := n.view.Load()
		if b := n.serving.Load(); b != nil && b.learner != nil && !n.leaderStatus(ctx, p, r.What, &out) {
			out.Note = n.noAudit()
		}
		for _, e := range v.Audit() {
			what := strings.TrimSpace(e.Subject + " " + e.Detail)
			a := api.AuditEntry{At: e.At, By: e.By, Did: e.What, What: what, Revision: e.Revision, Subject: e.Subject}
			if key, err := identity.ParsePublicKey(e.By); err == nil {
				m, _ := v.ByKey(key)
				a.ByName = m.Name
			}
			m, _ := v.Member(e.Subject)
			a.Name = m.Name
			out.Entries = append(out.Entries, a)
		}
		return encode(out)
	}
	if r.What == "seat" { // asked by the leader that promotes this machine
		return encode(n.seatReport())
	}
	if r.What == "roster" { // asked by a voter that heard no leader
		v := n.view.Load()
		m, _ := v.ByKey(p.Key)
		return encode(v.Roster(m.ID))
	}
	return nil, wire.NewError(wire.CodeRefusedByRule, fmt.Sprintf("unknown status %q", wire.Printable(r.What)),
		"Check that pacectl and the node have the same version.")
}

func (n *Node) nodeStatus(ctx context.Context) (json.RawMessage, error) {
	v := n.view.Load()
	out := api.NodeStatus{
		V: api.DocumentVersion, Version: version.Version, NodeID: n.id, Name: n.currentName(),
		PublicKey: n.key.Public().String(), FleetPin: n.cfg.Settings.FleetID,
		Leader: n.leaderDoc(), View: n.pictured(), Voters: len(v.Voters()), Learners: v.CountRole(fleet.RoleLearner), StateDir: n.dir.Path(),
		UptimeMS: time.Since(n.started).Milliseconds(), Conditions: n.board.List(),
		Endpoints: api.Endpoints{Advertised: n.fcEndpoint(), Listen: n.fcListener.Addr().String(), Admin: n.adminAddr()},
		Peers:     api.PeersStatus{Sessions: len(n.hub.Sessions())},
	}
	out.Mode = out.View.Mode
	if b := n.serving.Load(); b != nil && b.cons != nil {
		out.Endpoints.Raft = cmp.Or(n.endpoint(b.raftPort), b.layer.Addr().String()) // open, also while there is no address to tell
	} else if b != nil {
		if s := b.seat.Load(); s != nil { // a learner that is to vote: open before it serves as one
			out.Endpoints.Raft = cmp.Or(n.endpoint(portOf(s.layer.Addr().String())), s.layer.Addr().String())
		}
	}
	out.FleetID = n.pinToPaste().String()
	err := n.ask(ctx, func(now time.Time) {
		own := n.form.Own()
		if left, armed, ok := n.list.Window(now); ok {
			out.Window = api.Window{Armed: true, LeftMS: left.Milliseconds(), ArmedAt: armed.Unix()}
		} else if l := n.leader(); l.id != n.id && (own.Mode == formation.Learner || own.Mode == formation.Voter) {
			out.Window.AskOn = cmp.Or(v.NameOf(l.id), "the leader")
		}
		if own.Target != nil {
			a := &api.Asking{Cluster: own.Target.Cluster, Leader: own.Target.LeaderID, Endpoint: own.Target.Endpoint}
			if n.asking != nil {
				a.AskedMS = now.Sub(n.asking.began).Milliseconds()
				if !n.asking.heard.IsZero() {
					ms := now.Sub(n.asking.heard).Milliseconds()
					a.HeardMS, a.Outcome = &ms, n.asking.last.String()
					a.LeaderName = n.asking.peer
				}
			}
			out.Asks = a
		}
		out.Seeds = n.seedStatus()
		out.Discovery = n.discoveryStatus()
		out.Peers.ForeignClear = n.form.ForeignClear(now)
		if n.port != nil {
			for _, p := range n.exchange.Peers(now) {
				out.Peers.Heard++
				if p.Authenticated {
					out.Peers.Authenticated++
				}
			}
			out.Peers.ForeignFleets = len(n.exchange.Foreign(now))
		}
	})
	if err != nil {
		return nil, err
	}
	return encode(out)
}

func (n *Node) discoveryStatus() api.DiscoveryStatus {
	out := api.DiscoveryStatus{On: n.port != nil, Interfaces: []api.InterfaceStatus{}}
	if n.port == nil {
		out.Said = cmp.Or(n.discoveryOff, "--discovery is empty")
		return out
	}
	out.Listener, out.Answering = n.port.ListenerAddr().String(), n.port.AnsweringAddr().String()
	for _, c := range n.port.Interfaces() {
		i := api.InterfaceStatus{Name: c.Name, Used: c.Used}
		if c.Addr.IsValid() {
			i.Address = c.Addr.String()
		}
		if !c.Used {
			i.Why = c.Why
		}
		out.Interfaces = append(out.Interfaces, i)
	}
	return out
}

func (n *Node) clusterStatus(ctx context.Context) (*api.ClusterStatus, error) {
	v := n.view.Load()
	out := api.ClusterStatus{V: api.DocumentVersion, Cluster: v.Cluster(), Created: v.Created(), Leader: n.leaderDoc(), View: n.pictured(),
		Members: []api.MemberStatus{}, PreApprove: []api.PreApproved{}, Settings: []api.Setting{}, Conditions: n.board.List()}
	out.AgeMS = max(time.Now().UnixMilli()-int64(v.Created())*1000, 0)
	heard, now, err := n.heardAll(ctx)
	if err != nil {
		return nil, err
	}
	for m := range v.Members() {
		s := n.memberStatus(m, heard[m.ID], now)
		n.addConfiguration(&s, v, m)
		out.Members = append(out.Members, s)
	}
	out.Rollout = n.rolloutStatus(v)
	for _, p := range v.PreApprovals() {
		out.PreApprove = append(out.PreApprove, api.PreApproved{ID: p.ID, Key: p.Key.String(), Seat: p.Seat})
	}
	for _, row := range fleet.Settings {
		value, _ := v.Setting(row.Name)
		out.Settings = append(out.Settings, api.Setting{Name: row.Name, Value: value, Default: !v.SettingSet(row.Name)})
	}
	return &out, nil
}

// heardAll is when each member was last heard, and the time of that.
func (n *Node) heardAll(ctx context.Context) (heard map[string]time.Time, now time.Time, err error) {
	heard = map[string]time.Time{}
	err = n.ask(ctx, func(t time.Time) {
		now = t
		for id, at := range n.lastHeard {
			heard[id] = at
		}
		if n.port != nil {
			for _, p := range n.exchange.Authenticated(t) {
				if p.LastBeacon.After(heard[p.ID]) {
					heard[p.ID] = p.LastBeacon
				}
			}
		}
	})
	return heard, now, err
}

// memberStatus is one member as it is shown; heard is when a word of it came last, zero: never.
func (n *Node) memberStatus(m fleet.Member, heard, now time.Time) api.MemberStatus {
	s := api.MemberStatus{ID: m.ID, Key: m.Key.String(), Name: m.Name, Labels: m.Labels, Role: string(m.Role), Platform: m.Platform, Version: m.Version,
		Provisioning: provisioningText(m), Endpoints: m.Endpoints, Self: m.ID == n.id, Arrived: m.Arrived, Admitted: m.Admitted, AdmittedBy: m.AdmittedBy}
	if m.Role == fleet.RoleLearner {
		s.Endpoints.Raft = n.promotionEndpoint(m)
	}
	if m.Admitted > 0 {
		s.AdmittedMS = max(time.Now().Unix()-m.Admitted, 0) * 1000
	}
	s.Status = api.Offline
	if m.Role != fleet.RoleVoter && *n.mode.Load() == formation.Learner {
		s.Status = api.Unknown
	}
	switch {
	case m.ID == n.id, n.hub.ByKey(m.Key) != nil:
		zero := int64(0)
		s.Status, s.HeardMS = api.Online, &zero
	case !heard.IsZero():
		ms := now.Sub(heard).Milliseconds()
		s.HeardMS = &ms
	}
	return s
}

func provisioningText(m fleet.Member) string {
	p := m.Provision
	switch {
	case p.Parked:
		return "parked: " + p.LastError
	case p.LastError != "":
		return "failing: " + p.LastError
	case p.LastSuccess != 0:
		return "provisioned"
	}
	return "-"
}

func (n *Node) adminAddr() string {
	if n.http == nil {
		return ""
	}
	return n.http.Addr()
}

// endpoints are where this machine serves, as its peers are told.
func (n *Node) endpoints() wire.Endpoints {
	e := wire.Endpoints{FC: n.fcEndpoint()}
	if b := n.serving.Load(); b == nil || b.cons != nil {
		e.Raft = n.endpoint(n.consensusPort())
	}
	return e
}

// consensusPort is where voters reach this machine, or would; 0 while only the kernel could tell.
func (n *Node) consensusPort() uint16 {
	if b := n.serving.Load(); b != nil && b.raftPort != 0 {
		return b.raftPort
	}
	return n.raftPort
}

func (n *Node) fcEndpoint() string { return n.endpoint(n.fcPort) }

// endpoint is host:port as advertised, empty while this machine has no address.
func (n *Node) endpoint(port uint16) string {
	if port == 0 {
		return "" // the kernel has not chosen it yet
	}
	if host := n.advertisedHost; host != "" {
		p := port
		if n.advertisedPort != 0 && port == n.fcPort {
			p = n.advertisedPort
		}
		return net.JoinHostPort(host, strconv.Itoa(int(p)))
	}
	a := n.addressText.Load()
	if a == nil || !a.IsValid() {
		return ""
	}
	return net.JoinHostPort(a.String(), strconv.Itoa(int(port)))
}

// Peek reads what a verb needs of a state directory that a node may be using.
func Peek(path string) (statedir.Record, string, error) {
	rec, key, err := statedir.Peek(path)
	return rec, key.String(), err
}
