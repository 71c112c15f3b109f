package enrollment

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

func privateKey(n int) identity.PrivateKey {
	return identity.NewPrivateKey([32]byte{byte(n), byte(n >> 8)})
}
func keyOf(n int) identity.PublicKey         { return privateKey(n).Public() }
func idOf(n int) string                      { return keyOf(n).MachineID() }
func host(n int) netip.Addr                  { return netip.AddrFrom4([4]byte{10, 1, byte(n >> 8), byte(n)}) }
func always(string, identity.PublicKey) bool { return true }
func withID(id string) func(*Request)        { return func(r *Request) { r.ID = id } }
func from(a netip.Addr) func(*Request)       { return func(r *Request) { r.Source = a } }
func errOf[T any](_ T, err error) error      { return err }

// leader is a List with a clock and a fleet.
type leader struct {
	*List
	now        time.Time
	fleetState FleetState
	counts     map[string]int
}

func newLeader() *leader {
	l := &leader{now: time.Unix(1_800_000_000, 0), fleetState: FleetState{FormatInUse: 2}, counts: map[string]int{}}
	l.List = NewList(ListConfig{
		PerSource: func() int { return 4 },
		Count:     func(Counter) {},
		Refused:   func(reason string) { l.counts[reason]++ },
	})
	return l
}

// ask sends a join request of machine n, which signs it after the changes.
func (l *leader) ask(n int, changes ...func(*Request)) Result {
	key := privateKey(n)
	r := Request{Name: "pc", Format: 2, Source: host(n), SessionKey: key.Public()}
	r.ID, r.Key, r.Endpoint = idOf(n), key.Public(), host(n).String()+":6674"
	for _, change := range changes {
		change(&r)
	}
	r.Signature = key.Sign(r.Message())
	return l.Decide(l.now, r, l.fleetState, func(b []byte) { rand.Read(b) })
}

// tick advances the clock by minutes, until Tick has work.
func (l *leader) tick() (waited time.Duration, expired, repeated int) {
	for ; expired+repeated == 0 && waited < time.Hour; waited += time.Minute {
		l.now = l.now.Add(time.Minute)
		gone, repeat := l.Tick(l.now)
		expired, repeated = len(gone), len(repeat)
	}
	return waited, expired, repeated
}

func TestInvalidRequestsAreRefusedEvenIfPreApproved(t *testing.T) {
	long := strings.Repeat("x", 300)
	for refusal, changes := range map[string][]func(*Request){
		RefusalFormat: {func(r *Request) { r.Format = 0 }, func(r *Request) { r.Format = 1 }},
		RefusalInvalid: {
			withID("$(reboot)"),
			func(r *Request) { r.Endpoint = "nowhere" },
			func(r *Request) { r.Endpoint = long + ":1" },
			func(r *Request) { r.Endpoint = "127.1:1" },
			func(r *Request) { r.Endpoint = "0.0.0.0:1" },
			func(r *Request) { r.Name = "\x1b[2J" },
			func(r *Request) { r.Name = long[:MaxName+1] },
			func(r *Request) { r.Platform = long[:MaxPlatform+1] },
			func(r *Request) { r.Version = "\u202e" },
			func(r *Request) { r.Key, r.SessionKey = [32]byte{}, [32]byte{} },
		},
		RefusalSignature: {
			func(r *Request) { r.SessionKey = keyOf(2) },
			func(r *Request) { r.Key, r.SessionKey = keyOf(2), keyOf(2) },
		},
	} {
		l := newLeader()
		l.cfg.LoopbackOK, l.fleetState.PreApproved = true, always
		for i, change := range changes {
			if result := l.ask(1, change); result.Err == nil || result.AddMember || result.Refusal != refusal {
				t.Errorf("refusal %s, case %d: %+v", refusal, i, result)
			}
		}
		equal(t, "counted", l.counts[refusal], len(changes))
		equal(t, "a valid request is approved", l.ask(1).AddMember, true)
	}
}

func TestSourceLimitAppliesOnlyToUnknownMachines(t *testing.T) {
	l := newLeader()
	subnet := func(n int) func(*Request) { return from(netip.MustParseAddr(fmt.Sprint("fd00::", n))) }
	for n := range 6 {
		equal(t, "refused", l.ask(n, subnet(n)).Refusal == RefusalSource, n >= 4)
	}
	equal(t, "a retry waits", l.ask(0, subnet(0)).Waits, true)
	l.cfg.PerSource = func() int { return 5 }
	equal(t, "waits with a higher limit", l.ask(5, subnet(5)).Waits, true)

	l.fleetState.PreApproved = always
	equal(t, "pre-approved", l.ask(9, subnet(9)).AddMember, true)
	l.fleetState.IsMember = always
	result := l.ask(9, subnet(9))
	equal(t, "a member needs no commit", result.Outcome == wire.JoinApproved && !result.AddMember, true)
	l.fleetState.Revoked = func(identity.PublicKey) (uint64, bool) { return 1, true }
	equal(t, "revoked", l.ask(9, subnet(9)).Outcome, wire.JoinRevoked)
}

func TestFloodEvictsNoSingleRequest(t *testing.T) {
	const honest, hostile = 100, 154 // every host of a /24
	l := newLeader()
	flood := func(first int) {
		for n := first; n < first+2*hostile; n++ {
			l.ask(n, from(host(1000+n%hostile)))
		}
	}
	flood(1000)
	var rows []RowID
	for n := range honest {
		result := l.ask(n)
		equal(t, "made room", result.Waits && result.Evicted != RowID{}, true)
		rows = append(rows, result.Row)
	}
	flood(2000)
	for _, row := range rows {
		_, waits := l.Challenge(row)
		equal(t, row.ID+" waits", waits, true)
	}
	approved, _ := l.StartAutoApprove(l.now, time.Hour)
	equal(t, "approved", len(approved), MaxRows)
	flood(3000)
	equal(t, "rows kept", len(l.Rows(l.now)), MaxRows)
}

func TestRetryNeedsTheLatestChallenge(t *testing.T) {
	l := newLeader()
	challenge := l.ask(1).Challenge
	answer := func(r *Request) { r.Challenge, r.HasChallenge = challenge, true }
	l.ask(1, from(host(8)), answer)
	l.ask(1, from(host(9)), answer)
	row := l.Rows(l.now)[0]
	equal(t, "source", row.Source, host(8))
	equal(t, "attempts", row.Attempts, 2)
	equal(t, "endpoint differs", row.EndpointDiffers, true)
}

func TestDeadlines(t *testing.T) {
	l := newLeader()
	row := l.ask(1).Row
	l.Opened(l.now, row)
	for range 15 {
		equal(t, "open stream", fmt.Sprint(l.tick()), "1m0s 0 1")
	}
	l.Closed(l.now, row)
	equal(t, "closed stream", fmt.Sprint(l.tick()), "10m0s 1 0")
}

func TestCommandsNeverGuessTheKey(t *testing.T) {
	l := newLeader()
	row := l.ask(1).Row
	for _, step := range []struct {
		name      string
		got, want error
	}{
		{"approving an unknown id", errOf(l.Approve(l.now, idOf(2), keyOf(1))), ErrNoRow},
		{"approving another key", errOf(l.Approve(l.now, idOf(1), keyOf(2))), ErrOtherKey},
		{"approving the right key", errOf(l.Approve(l.now, idOf(1), keyOf(1))), nil},
		{"rejecting after the approval", errOf(l.Reject(l.now, idOf(1), nil)), ErrDecided},
	} {
		if !errors.Is(step.got, step.want) {
			t.Errorf("%s: got %v, want %v", step.name, step.got, step.want)
		}
	}
	l.Failed(l.now, row)
	equal(t, "waiting after a failed commit", l.Clear(), 1)
}

func TestRejectionsAreBoundedAndExpire(t *testing.T) {
	l := newLeader()
	for n := range maxRejected + 1 {
		equal(t, "reject", errOf(l.Reject(l.now, l.ask(n).Row.ID, nil)), nil)
	}
	equal(t, "the oldest", l.ask(0).Outcome, wire.JoinPending)
	equal(t, "the second", l.ask(1).Outcome, wire.JoinRejected)
	equal(t, "approve after all", errOf(l.Approve(l.now, idOf(2), keyOf(2))), ErrRejected)
	l.now = l.now.Add(time.Hour)
	equal(t, "an hour later", l.ask(1).Outcome, wire.JoinPending)
}

func TestAutoApproveSkipsRejectedKeysAndChosenIDs(t *testing.T) {
	l := newLeader()
	clean := l.ask(1).Row
	l.ask(5, withID("earlier-alias"))
	equal(t, "reject", errOf(l.Reject(l.now, l.ask(5).Row.ID, nil)), nil)

	approved, _ := l.StartAutoApprove(l.now, time.Minute)
	equal(t, "approved", fmt.Sprint(approved), fmt.Sprint([]RowID{clean}))
	equal(t, "rejected key", l.ask(5, withID("later-alias")).AddMember, false)
	equal(t, "approved id with another key", l.ask(6, withID(idOf(1))).AddMember, false)
	equal(t, "new machine", l.ask(7).Auto, true)
	l.now = l.now.Add(time.Minute)
	equal(t, "after the deadline", l.ask(8).AddMember, false)
}

func TestAutoApproveLastsAtMostADay(t *testing.T) {
	for seconds, valid := range map[uint64]bool{0: false, 1: true, 86400: true, 86401: false, 1<<63 + 1: false} {
		equal(t, fmt.Sprint(seconds), errOf(AutoApproveDuration(seconds)) == nil, valid)
	}
}

func TestListFollowsTheFleetsState(t *testing.T) {
	l := newLeader()
	l.fleetState.MemberNamed = func(string) (string, time.Time, bool) { return "member", l.now, true }
	l.ask(1)
	l.Review(l.now, FleetState{})
	equal(t, "conflict with a removed member", l.Rows(l.now)[0].NameTakenBy, "")
	equal(t, "new members", len(l.Review(l.now, FleetState{IsMember: always})), 1)
	l.DropApprovals(func(RowID) bool { return true })
	l.ask(1)
	equal(t, "waiting again", l.Waiting(), 1)
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}
