package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/follow"
	"pace-node/internal/formation"
	"pace-node/internal/identity"
	"pace-node/internal/provision"
	"pace-node/internal/transport"
	"pace-node/internal/version"
	"pace-node/internal/wire"
)

// callTimeout bounds a short call to another machine.
const callTimeout = 10 * time.Second

// peerOf is a session in the words of the verbs.
func peerOf(s *transport.Session) api.Peer {
	p := api.Peer{Key: s.Peer(), Addr: s.RemoteAddr(), Session: s}
	if h, _, ok := s.Hello(); ok {
		p.ID = h.ID
	}
	return p
}

// ServeStream implements transport.Handler.
func (n *Node) ServeStream(ctx context.Context, s *transport.Session, stream net.Conn) {
	n.server.ServeStream(ctx, peerOf(s), stream)
}

// SessionOpened implements transport.Handler.
func (n *Node) SessionOpened(s *transport.Session) {
	n.log.Debug("session opened", "from", s.RemoteAddr().String(), "key", s.Peer().String(), "inbound", s.Inbound())
}

// SessionClosed implements transport.Handler.
func (n *Node) SessionClosed(s *transport.Session, why error) {
	if m, ok := n.view.Load().ByKey(s.Peer()); ok {
		n.post(func(now time.Time) {
			if _, still := n.view.Load().Member(m.ID); still {
				n.lastHeard[m.ID] = now
			}
		})
	}
	n.log.Debug("session closed", "from", s.RemoteAddr().String(), "key", s.Peer().String(), "why", why)
}

// heardOf is when a member was last heard: now, where it has a session; zero where it never was. The loop's.
func (n *Node) heardOf(now time.Time, m fleet.Member) time.Time {
	if m.ID == n.id || n.hub.ByKey(m.Key) != nil {
		return now
	}
	at := n.lastHeard[m.ID]
	if n.port != nil {
		for _, p := range n.exchange.Authenticated(now) {
			if p.ID == m.ID && p.LastBeacon.After(at) {
				at = p.LastBeacon
			}
		}
	}
	return at
}

// known is who is bounded by the roster or the waiting list instead of the strangers' bounds.
func (n *Node) known(key identity.PublicKey) bool {
	if v := n.view.Load(); v != nil {
		if _, ok := v.ByKey(key); ok || v.PreApprovedKey(key) {
			return true
		}
	}
	if keys := n.rowKeys.Load(); keys != nil {
		return (*keys)[key]
	}
	return false
}

func (n *Node) member(key identity.PublicKey) bool {
	v := n.view.Load()
	if v == nil {
		return false
	}
	_, ok := v.ByKey(key)
	return ok
}

// memberSession is a session with a member by its roster key, opened if there is none and an endpoint of it is known. Its
// endpoints are tried in turn, each for a dial's time as long as another one is left.
func (n *Node) memberSession(ctx context.Context, m fleet.Member, endpoints []string) (*transport.Session, error) {
	if s := n.hub.ByKey(m.Key); s != nil && len(endpoints) == 0 {
		return s, nil
	}
	// Also where there is one: while it is being opened this machine has not said yet who it is.
	last := errors.New("its address is unknown")
	for i, e := range endpoints {
		dial, cancel := ctx, context.CancelFunc(func() {})
		if i < len(endpoints)-1 {
			dial, cancel = context.WithTimeout(ctx, formation.DialTimeout)
		}
		s, err := n.hub.Connect(dial, e, m.Key, n.hello)
		cancel()
		if err == nil {
			if d := s.Dialed(); d != "" && n.voterDials.reached(m.Key, d) { // another goroutine may have dialled it
				n.post(n.remember)
			}
			return s, nil
		}
		last = err
	}
	return nil, last
}

// voterSession is a session with a voter on which this machine has said who it is as a member of the fleet.
func (n *Node) voterSession(ctx context.Context, m fleet.Member) (*transport.Session, error) {
	var endpoints []string
	if err := n.ask(ctx, func(now time.Time) { endpoints = n.memberEndpoints(now, m) }); err != nil {
		return nil, err
	}
	s, err := n.memberSession(ctx, m, endpoints)
	if err != nil {
		return nil, err
	}
	if n.approvedOn.CompareAndSwap(s, nil) {
		// What it said on this session it said as a machine of another fleet.
		if err := n.hello(ctx, s); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// dialVoter opens the learner's stream to one voter, and says there what this machine is.
func (n *Node) dialVoter(ctx context.Context, m fleet.Member) (follow.Stream, error) {
	s, err := n.voterSession(ctx, m)
	if err != nil {
		return nil, err
	}
	// No stream crosses recovery epochs: what a voter of another one commits, or says of this machine, is not this fleet's.
	if err := n.ourWord(ctx, s); err != nil {
		return nil, err
	}
	n.post(func(now time.Time) { n.announceTo(now, s) })
	return &followStream{n: n, s: s, ctx: ctx}, nil
}

// followStream is Follow over a session.
type followStream struct {
	n     *Node
	s     *transport.Session
	ctx   context.Context
	next  func() ([]byte, error)
	close func()
}

// Send implements follow.Stream.
func (f *followStream) Send(req wire.FollowRequest) error {
	b, err := json.Marshal(req)
	if err != nil {
		return err
	}
	_, next, done, err := transport.Subscribe(f.ctx, f.s, wire.VerbFollow, b)
	if err != nil {
		return err
	}
	f.next, f.close = next, done
	return nil
}

// Recv implements follow.Stream.
func (f *followStream) Recv() ([]byte, error) { return f.next() }

// Close implements follow.Stream.
func (f *followStream) Close() error {
	if f.close != nil {
		f.close()
	}
	return nil
}

// announcement is what this machine says of itself to its fleet.
func (n *Node) announcement() wire.Announce {
	return wire.Announce{
		Name:   n.currentName(),
		Labels: n.cfg.Settings.Labels, Platform: version.Platform(), Version: version.Version, Format: fleet.Format,
		Endpoints: n.announcedEndpoints(),
		Agent:     n.target.Status(), Provisions: n.provisioner.HasHelper(),
	}
}

// announce tells the fleet what this machine says of itself: to the leader over the session that is followed, or, on the
// leader, by a command of its own.
func (n *Node) announce(now time.Time) {
	if n.body == nil {
		return
	}
	if n.body.leads() {
		n.recordAnnounce(n.id, n.announcement())
		return
	}
	for _, s := range n.voterSessions() {
		n.announceTo(now, s)
	}
}

func (n *Node) voterSessions() []*transport.Session {
	var out []*transport.Session
	v := n.view.Load()
	if v == nil {
		return nil
	}
	for _, m := range v.Voters() {
		if s := n.hub.ByKey(m.Key); s != nil {
			out = append(out, s)
		}
	}
	return out
}

// announceTo says it on one session, after whatever is being said there: two at once might be committed in either order. One
// that waits its turn says what is true by then, so there is never more than one.
func (n *Node) announceTo(_ time.Time, s *transport.Session) {
	if _, waits := n.toSay.LoadOrStore(s.ID(), true); waits {
		return
	}
	n.says.put(strconv.FormatUint(s.ID(), 10), func(ctx context.Context) {
		n.toSay.Delete(s.ID())
		a := n.announcement()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		b, err := json.Marshal(a)
		if err == nil {
			_, err = transport.Call(call, s, wire.VerbAnnounce, b)
		}
		if err != nil {
			n.log.Debug("announcement not taken", "to", s.RemoteAddr().String(), "error", err.Error())
		}
	})
}

// errCloned: which of the two is the machine that was admitted, nobody can tell from here.
var errCloned = errors.New("two running machines use its key, so neither is configured")

// callMember is one request to a member's session; this machine itself is called in process.
func (n *Node) callMember(ctx context.Context, id string, verb wire.Verb, payload, reply any) error {
	v := n.view.Load()
	m, ok := v.Member(id)
	if !ok {
		return fmt.Errorf("%w: it is not a member", provision.ErrUnreachable)
	}
	s := n.hub.ByKey(m.Key)
	if s == nil {
		return fmt.Errorf("%w: it is offline", provision.ErrUnreachable)
	}
	if s.Duplicate() {
		return fmt.Errorf("%w: %w", provision.ErrUnreachable, errCloned)
	}
	b := []byte(nil)
	if payload != nil {
		var err error
		if b, err = json.Marshal(payload); err != nil {
			return err
		}
	}
	out, err := transport.Call(ctx, s, verb, b)
	if err != nil {
		var refused *wire.Error
		if errors.As(err, &refused) || ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("%w: %v", provision.ErrUnreachable, err)
	}
	if reply == nil {
		return nil
	}
	return json.Unmarshal(out, reply)
}
