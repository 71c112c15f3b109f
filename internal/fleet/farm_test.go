package fleet_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// This file takes the real state and planner through the life of a build farm that nobody watches.

const (
	daySeconds     = 24 * 60 * 60
	farmSize       = 200 // besides the voter, and one permanent machine in each pool
	arrivalsPerDay = 50
	failureLimit   = 3
)

var pools = []string{"build", "test"}

type farm struct {
	*testing.T
	state     *fleet.State
	now       int64
	spreading map[fleet.Change]uint64

	permanent []string
	temporary []string         // oldest first
	destroyed map[string]int64 // since when
	broken    map[string]bool
	invites   map[string]fleet.Invite // by pool

	failedInARow            map[string]int // by pool, since the latest push
	arrivals, stopped, made int            // made counts the invites
}

func TestFarmRunsForSixDays(t *testing.T) { runFarm(t, 6) }

func runFarm(t *testing.T, days int) {
	f := newFarm(t)
	random := rand.New(rand.NewPCG(1, 1))
	for day := range days {
		f.push()
		if day%7 == 0 {
			f.setSecret()
		}

		for n := range arrivalsPerDay {
			f.now += daySeconds / arrivalsPerDay
			// Chance alone rarely brings three failures on one day, and hardly ever in a row.
			isUnlucky := (day == 2 && n%10 == 0) || (day == 4 && n/failureLimit == 15)
			f.replaceMachine(pools[random.IntN(len(pools))], random.IntN(50) == 0 || isUnlucky)
		}
		f.cleanUp()
	}

	t.Logf("%d arrivals, %d met a stop, %d invites", f.arrivals, f.stopped, f.made)
	if f.stopped == 0 || f.made == len(pools) {
		t.Error("the test has reached no stop, or no invite's end")
	}
	var err error
	if f.state, err = fleet.Restore(f.state.View().Snapshot()); err != nil {
		t.Fatal(err)
	}
	f.commit(fleet.TakeOver{OldID: "voter", NewKey: sha256.Sum256([]byte("restored")), SavedAt: f.now})
}

func newFarm(t *testing.T) *farm {
	f := &farm{
		T: t, state: fleet.New(), now: 1e9, permanent: []string{"voter"},
		destroyed: map[string]int64{}, broken: map[string]bool{}, invites: map[string]fleet.Invite{},
	}
	f.commit(fleet.Create{FleetID: "farm", Created: 1, Voter: fleet.NewMember{ID: "voter", Key: sha256.Sum256(nil)}})
	f.state.FillRevocations(arrivalsPerDay)

	for _, pool := range pools {
		f.invite(pool)
		f.permanent = append(f.permanent, f.join(pool))
	}
	for n := range farmSize {
		f.temporary = append(f.temporary, f.join(pools[n%len(pools)]))
	}
	return f
}

func (f *farm) commit(c fleet.Payload) {
	f.Helper()
	if result, err := f.state.Apply(fleet.Command{Payload: c, At: f.now}.Encode()); err != nil || result.Err != "" {
		f.Fatal(c, err, result.Err)
	}
}

func (f *farm) invite(pool string) {
	f.made++
	f.invites[pool] = fleet.Invite{
		Hash: fleet.InviteHash(fmt.Append(nil, f.made)), Expires: f.now + fleet.MaxInviteSeconds,
		Uses: 50, Labels: map[string]string{"role": pool}, // With so few uses, a year fills the list of invites.
	}
	f.commit(fleet.CreateInvite{Invite: f.invites[pool]})
}

// join adds a machine. It then replaces the invite if the status warns about it, which is all that a person does.
func (f *farm) join(pool string) (id string) {
	f.arrivals++
	id = fmt.Sprint("m", f.arrivals)
	key := sha256.Sum256([]byte(id))
	f.commit(fleet.UseInvite{Hash: f.invites[pool].Hash, ID: id, Key: key})
	member := fleet.NewMember{ID: id, Key: key, Labels: f.invites[pool].Labels}
	f.commit(fleet.Approve{Member: member})
	f.commit(fleet.Announce{ID: id, Name: id, Platform: "linux/amd64"})

	for _, invite := range f.state.View().Invites() {
		if f.state.View().InviteWarning(invite, f.now) != "" {
			f.invite(invite.Labels["role"])
			f.commit(fleet.RevokeInvite{InviteID: invite.ID()})
		}
	}
	return id
}

func (f *farm) online() []string { return slices.Concat(f.permanent, f.temporary) }

// settle runs attempts until none is due, and reports whether the status then shows a stop.
func (f *farm) settle() (showsStop bool) {
	contacts := map[string]planner.Contact{}
	for _, id := range f.online() {
		contacts[id] = planner.Contact{Answers: true, Has: f.state.View().Rollout().Newest().Bundle}
	}

	for {
		v := f.state.View()
		observed := planner.Observations{Leader: "voter", Now: f.now, Contacts: contacts, Spreading: f.spreading}
		plan := planner.New(v, observed)
		f.spreading = plan.Spreading
		if len(plan.Grant) == 0 {
			changes := plan.Changes()
			return len(changes) > 0 && changes[0].Progress == planner.Stopped
		}

		f.commit(fleet.Grant{Attempts: plan.Grant, PlanRevision: v.Revision()})
		for _, attempt := range plan.Grant {
			report := fleet.Report{ID: attempt.ID, Attempt: v.Revision() + 1, State: fleet.AttemptApplied}
			if f.broken[attempt.ID] {
				report.State = fleet.AttemptFailed
			}
			f.commit(fleet.RecordReports{Reports: []fleet.Report{report}})
		}
	}
}

func (f *farm) wantUpToDate(ids ...string) {
	f.Helper()
	v := f.state.View()
	for _, id := range ids {
		m, _ := v.Member(id)
		hasAll := m.Deployment.Push == v.Rollout().Newest().Number && len(v.Pending(&m)) == 0
		if !hasAll && !f.broken[id] {
			f.Fatalf("%s lacks a change; the failures are %+v", id, v.Rollout().Failures)
		}
	}
}

func (f *farm) push() {
	push := fleet.Push{Serial: f.now, Archive: fmt.Sprint(f.now), Unix: true}
	push.MaxFailures = failureLimit
	f.commit(fleet.AddPush{Push: push})
	f.failedInARow = map[string]int{}
	f.settle()
	f.wantUpToDate(f.online()...)
}

func (f *farm) setSecret() {
	secret := fleet.Secret{Name: "token", To: []string{"all"}, Serial: f.now, Digest: strings.Repeat("a", 64)}
	f.commit(fleet.SetSecret{Secret: secret})
	f.settle()
	f.wantUpToDate(f.online()...)
}

func (f *farm) mayStop() bool {
	total := 0
	for _, count := range f.failedInARow {
		total += count
	}
	return total >= failureLimit
}

// replaceMachine destroys the oldest machine, and boots another. A broken machine stays as long as any other.
func (f *farm) replaceMachine(pool string, isBroken bool) {
	id := f.join(pool)
	f.destroyed[f.temporary[0]] = f.now
	f.temporary = append(f.temporary[1:], id)
	f.broken[id] = isBroken && !f.mayStop()
	showsStop := f.settle()

	switch {
	case f.mayStop():
		f.stopped++
	case isBroken:
		f.failedInARow[pool]++
	default:
		f.wantUpToDate(id)
		f.failedInARow[pool] = 0
	}
	if showsStop != f.mayStop() {
		f.Fatalf("after %s, the status shows a stop: %v; failures in a row: %v", id, showsStop, f.failedInARow)
	}
}

// cleanUp removes the machines that have been offline for a day.
func (f *farm) cleanUp() {
	var ids []string
	for id, since := range f.destroyed {
		if f.now-since >= daySeconds {
			ids = append(ids, id)
			delete(f.destroyed, id)
		}
	}
	for batch := range slices.Chunk(ids, fleet.MaxRemoved) {
		f.commit(f.state.View().Removal(batch...))
	}

	if list := f.state.View().FullestList(f.now); list.IsNearlyFull() {
		f.Fatalf("a list fills up: %+v", list)
	}
}
