package node

import (
	"cmp"
	"context"
	"path/filepath"

	"pace-node/internal/api"
	"pace-node/internal/bundle"
	"pace-node/internal/fleet"
	"pace-node/internal/formation"
	"pace-node/internal/provision"
	"pace-node/internal/queue"
	"pace-node/internal/rollout"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

var errWaitingToJoin = wire.NewError(wire.CodeRefusedByRule, "this machine is waiting to join another fleet",
	"Run this on a voter of that fleet.")

func (n *Node) newRollout() *rollout.Service {
	dir := n.dir.Path()
	return rollout.New(rollout.Config{
		Node: rolloutNode{n}, Dir: filepath.Join(dir, statedir.RolloutDir), Logger: n.log,
		Home: bundle.Locate(dir), Runner: n.cfg.Bundles,
		Machine: func() bundle.Request {
			return bundle.Request{Name: n.currentName(), Labels: n.cfg.Settings.Labels,
				Provisioned: filepath.Join(dir, statedir.ProvisionedDir, "current")}
		},
	})
}

// rolloutNode implements rollout.Node.
type rolloutNode struct{ *Node }

func (n rolloutNode) Propose(ctx context.Context, c fleet.Command) error {
	_, err := n.propose(ctx, c)
	return err
}

// session returns the session with a machine. It returns nil if it is offline, or if two machines share the key.
func (n rolloutNode) session(id string) *transport.Session {
	m, _ := n.View().Member(id)
	if s := n.hub.ByKey(m.Key); s != nil && !s.Duplicate() {
		return s
	}
	return nil
}

func (n rolloutNode) Connected(id string) bool { return n.session(id) != nil }

func (n rolloutNode) Call(ctx context.Context, id string, verb wire.Verb, payload []byte) ([]byte, error) {
	s := n.session(id)
	if s == nil {
		return nil, provision.ErrUnreachable
	}
	return transport.Call(ctx, s, verb, payload)
}

func (n rolloutNode) HasHelper() bool { return n.provisioner.HasHelper() }

func (n rolloutNode) RefusesWork() string {
	if n.pinDisagrees.Load() {
		return pinDisagreesText
	}
	if n.cfg.Settings.Provision.Mode == "never" {
		return "it runs with --provision-mode=never"
	}
	return ""
}

// Bundle implements api.Backend.
func (n *Node) Bundle(ctx context.Context, p api.Peer, verb wire.Verb, payload []byte) ([]byte, error) {
	switch {
	case verb == wire.VerbBundlePart:
		return n.rollout.ServePart(payload)
	case verb == wire.VerbBundleOrder:
		return n.rollout.ServeOrder(ctx, payload)
	case !n.isLeader():
		return nil, n.notLeading("Push on a voter.")
	case n.Mode() == formation.Pending:
		return nil, errWaitingToJoin
	}
	r, err := wire.DecodeDocument[rollout.PushRequest](payload)
	if err != nil {
		return nil, err
	}
	return nil, n.rollout.Push(ctx, r, n.actor(p))
}

// addConfiguration fills in the state of m's configuration. A learner does not hold the records for that.
func (n *Node) addConfiguration(s *api.MemberStatus, v *fleet.View, m fleet.Member) {
	if n.Mode() == formation.Learner {
		return
	}
	s.Configuration, s.ConfigurationError = queue.Configuration(v.Rollout(), m, n.provisioner.HasHelper())
	if serial := m.Deployment.Serial; serial != 0 {
		s.Bundle = bundle.Version(serial)
	}
}

func (n *Node) rolloutStatus(v *fleet.View) *api.Rollout {
	r := v.Rollout()
	if r == nil {
		return nil
	}
	out := &api.Rollout{Bundle: bundle.Version(r.Newest.Serial), Serial: r.Newest.Serial, Started: r.Started,
		Done: r.Done(), Paused: r.Stopped != "", Why: cmp.Or(r.Stopped, n.rollout.Waiting())}
	if !out.Paused && v.Switch(fleet.SettingProvisionPaused) {
		out.Paused, out.Why = true, "an operator paused it"
	}
	for _, b := range r.Batches {
		m, _ := v.Member(b.First)
		name := cmp.Or(m.Name, b.First)
		if b.Canary {
			out.Canary = name
		}
		out.Batches = append(out.Batches, api.RolloutBatch{Canary: b.Canary, First: name, Machines: b.Size,
			Applied: b.Applied, Seconds: max(b.Ended-b.Started, 0)})
	}
	return out
}
