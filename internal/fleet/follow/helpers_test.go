package follow

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

func key(id string) identity.PublicKey {
	var seed [32]byte
	copy(seed[:], id)
	return identity.NewPrivateKey(seed).Public()
}

func encode(payload fleet.Payload) []byte { return fleet.Command{Payload: payload, At: 1}.Encode() }

func approve(id string) fleet.Approve {
	return fleet.Approve{Member: fleet.NewMember{ID: id, Key: key(id), Format: 1}}
}

func provision(id string) fleet.Payload {
	return fleet.SetProvision{ID: id, Provision: fleet.Provision{LastError: "private"}}
}

// testVoter is a state with its Source.
type testVoter struct {
	*Source
	t                      testing.TB
	state                  fleet.State
	down, mute, leaderless atomic.Bool
	dials, pushes          atomic.Int64
	stream                 atomic.Pointer[testStream] // the latest
}

func (v *testVoter) apply(commands ...fleet.Payload) {
	v.t.Helper()
	for _, c := range commands {
		result, err := v.state.Apply(encode(c))
		if err != nil || result.Err != "" {
			v.t.Fatal(err, result.Err)
		}
		v.Publish(encode(c), v.state.View(), result)
	}
}

// restore replaces the state, as a raft snapshot does.
func (v *testVoter) restore(state fleet.State) {
	v.state = state
	v.Publish(nil, state.View(), fleet.Result{})
}

// inject sends forged pushes on the latest stream.
func (v *testVoter) inject(pushes ...[]byte) {
	_ = v.stream.Load().push(pushes...)
	synctest.Wait()
}

type testStream struct {
	voter   *testVoter
	learner string
	ctx     context.Context
	end     context.CancelCauseFunc
	pushes  chan []byte
}

func (s *testStream) serve(req wire.FollowRequest) error {
	f, err := s.voter.Begin(s.learner, req)
	if err == nil {
		go func() { s.end(cmp.Or(f.Loop(s.ctx, s.push), io.EOF)) }()
	}
	return err
}

func (s *testStream) push(pushes ...[]byte) error {
	for i := 0; i < len(pushes) && !s.voter.mute.Load(); i++ {
		select {
		case s.pushes <- pushes[i]:
			s.voter.pushes.Add(1)
		case <-s.ctx.Done():
		}
	}
	return s.ctx.Err()
}

func (s *testStream) next() ([]byte, error) {
	select {
	case push := <-s.pushes:
		return push, nil
	case <-s.ctx.Done():
		return nil, context.Cause(s.ctx)
	}
}

// testFleet has the voters v0, v1 and so on, and the learner "self". v0 leads.
type testFleet struct {
	testing.TB
	voters  map[string]*testVoter
	v0      *testVoter
	configs map[string]LearnerConfig
	stop    func()   // stops the learner that started last
	removed sync.Map // learner's id → whether its key was revoked
}

func newTestFleet(t testing.TB, voters int) *testFleet {
	q := &testFleet{TB: t, voters: map[string]*testVoter{}, configs: map[string]LearnerConfig{}}
	member := fleet.NewMember{ID: "v0", Key: key("v0")}
	history := []fleet.Payload{fleet.Create{FleetID: "office", Created: 1, Voter: member}, approve("self")}
	for i := range voters {
		id, v := fmt.Sprint("v", i), &testVoter{t: t, state: *fleet.New()}
		v.Source = NewSource(SourceConfig{
			Term:   func() uint64 { return 3 },
			Leader: func() (string, string) { return "v0", "" },
			Silent: func() time.Duration {
				if v.leaderless.Load() {
					return time.Hour
				}
				return 0
			},
		})
		t.Cleanup(v.Close)
		if q.voters[id] = v; i > 0 {
			history = append(history, approve(id),
				fleet.SetRole{ID: id, Role: fleet.RoleVoterPending}, fleet.SetRole{ID: id, Role: fleet.RoleVoter})
		}
	}
	q.v0 = q.voters["v0"]
	q.apply(history...)
	return q
}

// simulate runs a test in virtual time, with "self" following v0.
func simulate(t *testing.T, voters int, test func(*testFleet, *Learner)) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestFleet(t, voters)
		test(q, q.start("self"))
	})
}

func (q *testFleet) apply(commands ...fleet.Payload) {
	for _, v := range q.voters {
		v.apply(commands...)
	}
}

func (q *testFleet) open(id string) *Learner {
	q.Helper()
	if _, ok := q.configs[id]; !ok {
		seed, _ := json.Marshal(q.v0.state.View().Roster(id))
		q.configs[id] = LearnerConfig{
			Dir: q.TempDir(), FleetID: "office", Self: id, Key: key(id), Roster: seed, NoSync: true,
			Rand:      func() float64 { return 0 },
			OnRemoved: func(revoked bool) { q.removed.Store(id, revoked) },
		}
	}
	l, err := OpenLearner(q.configs[id])
	q.must(err)
	return l
}

func (q *testFleet) start(id string) *Learner {
	l := q.open(id)
	ctx, cancel := context.WithCancel(q.Context())
	q.stop = func() {
		cancel()
		synctest.Wait()
	}
	q.Cleanup(q.stop)
	go l.Loop(ctx, func(ctx context.Context, m fleet.Member, req wire.FollowRequest) (func() ([]byte, error), error) {
		v := q.voters[m.ID]
		if v.dials.Add(1); v.down.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		s := &testStream{voter: v, learner: id, pushes: make(chan []byte)}
		s.ctx, s.end = context.WithCancelCause(ctx)
		v.stream.Store(s)
		return s.next, s.serve(req)
	})
	synctest.Wait()
	return l
}

// wantCurrent checks that the learner has v0's state after a wait, and how many snapshots it needed.
func (q *testFleet) wantCurrent(l *Learner, wait time.Duration, snapshots uint64) {
	q.Helper()
	time.Sleep(wait)
	synctest.Wait()
	got, want := l.View(), q.v0.state.View()
	if got.Revision() != want.Revision() || got.Digest() != want.Digest() || l.Stats().Snapshots != snapshots {
		q.Fatalf("revision %d, want %d; %+v, %+v", got.Revision(), want.Revision(), l.Stats(), l.Status())
	}
}

func (q *testFleet) must(err error) {
	q.Helper()
	if err != nil {
		q.Fatal(err)
	}
}
