// Package backend answers the requests of pacectl, the web page and other machines.
// Package api has decoded and authorized them. Most go on to one component; status documents are put together here.
package backend

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/fleet/leader"
	"pace-node/internal/fleet/membership"
	"pace-node/internal/fleet/recovery"
	"pace-node/internal/identity"
	"pace-node/internal/join"
	"pace-node/internal/join/enroll"
	"pace-node/internal/join/formation"
	"pace-node/internal/node/health"
	"pace-node/internal/node/web"
	"pace-node/internal/provision"
	"pace-node/internal/provision/agent"
	"pace-node/internal/rollout"
	"pace-node/internal/wire"
)

// Backend implements api.Backend. Set all exported fields before the first request.
type Backend struct {
	*membership.Manager
	Finder      *join.Finder
	Leader      *leader.Service
	Agent       *agent.Agent
	Provisioner *provision.Service
	Rollout     *rollout.Service
	Health      *health.Monitor
	ListenAddr  string // of the fleet port

	http   atomic.Pointer[api.HTTP] // nil without --admin-listen
	page   *web.Page
	backup atomic.Pointer[fleet.View] // the state that a backup is fetching
}

// Access implements api.Backend.
func (b *Backend) Access(peer api.Peer) (wire.Access, *wire.Error) {
	p := b.Now()
	if revision, revoked := p.Fleet.Revoked(peer.Key); revoked {
		return wire.AccessAnybody, wire.NewError(wire.CodeRevoked, fmt.Sprint(revision), api.ResetHint)
	}
	switch member, ok := p.Fleet.ByKey(peer.Key); {
	case !ok:
		return wire.AccessAnybody, b.MergedError(helloOf(peer).FleetID)
	case member.Role != fleet.RoleVoter:
		return wire.AccessMember, nil
	case peer.Key == p.Leader.Key:
		return wire.AccessLeader, nil
	}
	return wire.AccessAdministrator, nil
}

// Knows reports whether a key is a member, is approved, or waits for approval. Its sessions may then stay open.
func (b *Backend) Knows(key identity.PublicKey) bool {
	term := b.Leader.Current()
	return b.IsMember(key) || b.View().PreApprovedKey(key) || term != nil && term.Joins.Waits(key)
}

func helloOf(peer api.Peer) (hello wire.Hello) {
	if s := peer.Session; s != nil {
		hello, _, _ = s.Hello()
	}
	return hello
}

// actor returns the key that the audit log names: a voter's, or this machine's for its own administrators.
func (b *Backend) actor(peer api.Peer) identity.PublicKey { return cmp.Or(peer.Key, b.Key.Public()) }

// Hello implements api.Backend.
func (b *Backend) Hello(_ context.Context, peer api.Peer, hello wire.Hello) (wire.Hello, error) {
	if merged := b.MergedError(hello.FleetID); merged != nil {
		return wire.Hello{}, merged
	}
	own := b.OwnHello(peer.Key)
	if s := peer.Session; s != nil {
		own.Seen = peer.Addr.Addr().Unmap().String()
		b.NoteHello(s, hello, time.Now())
	}
	if member, _ := b.View().ByKey(peer.Key); member.Role == fleet.RoleVoter {
		b.Refresh() // This machine announces itself on a voter's new session.
	}
	return own, nil
}

// FleetSummary implements api.Backend.
func (b *Backend) FleetSummary(_ context.Context, _ api.Peer, nonce [32]byte) (wire.FleetSummaryAnswer, error) {
	return b.Finder.SignedSummary(nonce)
}

// Redeem implements api.Backend.
func (b *Backend) Redeem(ctx context.Context, peer api.Peer, r wire.RedeemRequest) (wire.RedeemAnswer, error) {
	return b.Leader.Redeem(ctx, peer.Key, r)
}

// Enroll implements api.Backend.
func (b *Backend) Enroll(ctx context.Context, peer api.Peer, r wire.EnrollRequest,
	send func(wire.EnrollAnswer) error) error {
	if redirect := leader.Redirect(b.Now()); redirect != nil {
		return redirect
	}
	term, err := b.Leader.Term(ctx)
	if err != nil {
		return err
	}
	hello := helloOf(peer)
	return term.Joins.Request(ctx, enroll.Request{
		EnrollRequest: r, Source: peer.Addr.Addr(), SessionKey: peer.Key,
		Name: hello.Name, Platform: hello.Platform, Version: hello.Version, Format: hello.Format,
	}, send)
}

// EnrollControl implements api.Backend.
func (b *Backend) EnrollControl(ctx context.Context, peer api.Peer, c wire.EnrollControl) ([]byte, error) {
	term, err := b.Leader.Term(ctx)
	if err != nil {
		return nil, err
	}
	if c.Op == wire.ControlList {
		return encode(term.Joins.List(), nil)
	}
	text, err := term.Joins.Decide(ctx, c, b.actor(peer))
	return encode(api.Done{V: api.DocumentVersion, Text: text, Revision: b.View().Revision()}, err)
}

// Follow implements api.Backend.
func (b *Backend) Follow(ctx context.Context, peer api.Peer, r wire.FollowRequest) (
	serve func(push func(...[]byte) error) error, err error) {
	p := b.Now()
	member, ok := p.Fleet.ByKey(peer.Key)
	if !ok || p.Moving || p.Replica.Source == nil {
		return nil, wire.NewError(wire.CodeNotLeader, p.Leader.Endpoint, "Only voters can be followed.")
	}
	return p.Replica.Feed(ctx, member.ID, r)
}

// Change implements api.Backend.
func (b *Backend) Change(ctx context.Context, peer api.Peer, r wire.ChangeRequest) (wire.ChangeAnswer, error) {
	text, err := b.change(ctx, peer, r)
	if err != nil {
		return wire.ChangeAnswer{}, err
	}
	return wire.ChangeAnswer{Text: text, Revision: b.View().Revision()}, nil
}

// change runs the changes of this machine's own place here, and all others in the leader's term.
func (b *Backend) change(ctx context.Context, peer api.Peer, r wire.ChangeRequest) (string, error) {
	if peer.Local {
		switch r.Op {
		case "join":
			return b.Finder.Join(ctx, !r.Force)
		case "leave":
			if b.Finder.DropInvite() && b.Now().Mode == formation.Solitary {
				return "This machine has discarded its invite.", nil
			}
			return recovery.Leave(ctx, b.Manager, b.Leader, r.Force)
		case "recover":
			return recovery.Recover(ctx, b.Manager, r.ID)
		case "accept":
			return recovery.Follow(ctx, b.Manager, r.Key, r.Endpoint)
		}
	}
	term, err := b.Leader.Term(ctx)
	if err != nil {
		return "", err
	}
	return term.Change(ctx, r, b.actor(peer))
}

// Query implements api.Backend.
func (b *Backend) Query(context.Context, api.Peer) (wire.QueryAnswer, error) {
	return b.Agent.Query(), nil
}

// Work implements api.Backend.
func (b *Backend) Work(ctx context.Context, peer api.Peer, r wire.WorkRequest) (wire.WorkAnswer, error) {
	return b.Agent.Work(ctx, peer.Key, r)
}

// Queue implements api.Backend.
func (b *Backend) Queue(ctx context.Context, peer api.Peer, r wire.QueueRequest) (json.RawMessage, error) {
	_, err := b.Leader.Term(ctx) // Wait for a term that is starting. The provisioner also answers without one.
	by := b.actor(peer)
	change := map[string]func() (api.Done, error){
		"pause":   func() (api.Done, error) { return b.Rollout.Pause(ctx, by, r.Reason) },
		"resume":  func() (api.Done, error) { return b.Rollout.Resume(ctx, by) },
		"hold":    func() (api.Done, error) { return b.Rollout.Hold(ctx, by, r.ID) },
		"release": func() (api.Done, error) { return b.Rollout.Release(ctx, by, r.ID) },
	}[r.Op]
	if change == nil {
		return b.Provisioner.Queue(ctx, r, by.String(), peer.Local)
	}
	if err = cmp.Or(b.Now().RefuseIfPending(), err); err != nil {
		return nil, err
	}
	return encode(change())
}

// Bundle implements api.Backend.
func (b *Backend) Bundle(ctx context.Context, peer api.Peer, verb wire.Verb, payload []byte) ([]byte, error) {
	switch verb {
	case wire.VerbBundlePart:
		return b.Rollout.ServePart(payload)
	case wire.VerbBundleOrder:
		return b.Rollout.ServeOrder(ctx, payload)
	}
	_, err := b.Leader.Term(ctx)
	if err = cmp.Or(err, b.Now().RefuseIfPending()); err != nil {
		return nil, err
	}
	r, err := wire.DecodeDocument[api.PushRequest](payload)
	if err != nil {
		return nil, err
	}
	return nil, b.Rollout.Push(ctx, b.actor(peer), r)
}

// encode returns a document as JSON, or err. It leaves out HTML escapes: they take six bytes per character,
// so strangers could use up most of a frame with a full waiting list.
func encode(document any, err error) (json.RawMessage, error) {
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err = e.Encode(document)
	return bytes.TrimSpace(out.Bytes()), err
}
