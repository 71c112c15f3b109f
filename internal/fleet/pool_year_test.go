package fleet_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pace-node/internal/fleet"
)

// This file takes the real state and planner through the life of a pool whose machines are re-imaged all day.

const (
	poolSize       = 200
	reimagesPerDay = 100
	rackSize       = 20 // so many are re-imaged at once, and one of them fails
)

type poolFarm struct {
	*farm
	disks int
	spent time.Duration // on the commands of today's re-images
}

func TestPoolRunsForTwelveDays(t *testing.T) { runPool(t, 12) }

func runPool(t *testing.T, days int) {
	p := newPoolFarm(t, poolSize)
	random := rand.New(rand.NewPCG(1, 1))
	var settledSize, settledLearnerSize int
	for day := 1; day <= days; day++ {
		p.spent = 0
		p.push()
		if id := p.temporary[random.IntN(poolSize)]; !p.broken[id] {
			p.label(id, fmt.Sprint("day", day))
			p.settle()
		}
		if day%7 == 1 {
			p.setSecret()
		}

		first := day * reimagesPerDay % poolSize
		for rack := range slices.Chunk(p.temporary[first:first+reimagesPerDay], rackSize) {
			for n, id := range rack {
				p.broken[id] = n == day%(rackSize-1) // It stays broken until its next image.
				p.reimage(id)
			}
			if p.settle() {
				t.Fatalf("day %d has a stop: %+v", day, p.state.View().Rollout().Failures)
			}
			p.wantUpToDate(rack...)
			p.now += daySeconds * rackSize / reimagesPerDay
		}

		v := p.state.View()
		size, learnerSize := len(v.Snapshot()), len(v.SnapshotFor(p.temporary[0]))
		if day == 30 || day == days {
			t.Logf("day %d: a voter holds %d bytes, and a learner %d; a re-image takes %s",
				day, size, learnerSize, p.spent/reimagesPerDay)
		}
		if day == 10 { // Each machine now has all the revoked keys that it keeps.
			settledSize, settledLearnerSize = size, learnerSize
		}
		if day > 10 && (size > 2*settledSize || learnerSize > settledLearnerSize*11/10) {
			t.Fatalf("on day %d, the state has grown to %d and %d bytes", day, size, learnerSize)
		}
		if list := v.FullestList(p.now); list.IsNearlyFull() {
			t.Fatalf("a list fills up: %+v", list)
		}
	}

	const remembered = 12 // days
	isOldPush := func(e fleet.AuditEntry) bool {
		return e.What == fleet.ActionPush && e.At <= p.now-remembered*daySeconds
	}
	if !slices.ContainsFunc(p.state.View().Audit(), isOldPush) {
		t.Error("the log has lost the operator's pushes")
	}
	if _, err := fleet.Restore(p.state.View().Snapshot()); err != nil {
		t.Fatal(err)
	}
}

func newPoolFarm(t *testing.T, size int) *poolFarm {
	p := &poolFarm{farm: &farm{
		T: t, state: fleet.New(), now: 1e9, permanent: []string{"voter"}, broken: map[string]bool{},
	}}
	voter := fleet.NewMember{ID: "voter", Key: sha256.Sum256(nil), Format: fleet.Format}
	p.commit(fleet.Create{FleetID: "farm", Created: 1, Voter: voter})
	invite := fleet.Invite{
		Hash: fleet.InviteHash([]byte("pool")), Expires: p.now + fleet.MaxInviteSeconds, Uses: 100_000,
		Labels: map[string]string{"role": "render"}, Pool: true,
	}
	p.invites = map[string]fleet.Invite{"render": invite}
	p.commit(fleet.CreateInvite{Invite: invite})

	for n := range size {
		name := fmt.Sprint("render", n)
		m := fleet.NewMember{
			ID: fleet.PoolID("farm", invite.Labels, name), Key: sha256.Sum256([]byte(name)), Name: name,
			Labels: invite.Labels, Platform: "linux/amd64", Format: fleet.Format,
		}
		p.commit(fleet.UseInvite{Hash: invite.Hash, ID: m.ID, Key: m.Key})
		p.commit(fleet.Approve{Member: m, Pool: invite.Labels})
		p.announce(m.ID)
		p.temporary = append(p.temporary, m.ID)
	}
	for _, id := range p.temporary {
		p.label(id, p.state.View().NameOf(id))
	}
	return p
}

func (p *poolFarm) announce(id string) {
	p.commit(fleet.Announce{ID: id, Name: p.state.View().NameOf(id), Platform: "linux/amd64", Format: fleet.Format})
}

// label gives a machine a label whose value no other machine has.
func (p *poolFarm) label(id, value string) {
	signed := &fleet.LabelChange{Signed: fmt.Sprintf("%600s", value), Serial: p.now, Writes: []string{"tls-name"}}
	edit := fleet.LabelEdit{Machines: []string{id}, Assign: map[string]string{"tls-name": value}}
	p.commit(fleet.Label{LabelEdit: edit, LabelChange: signed})
}

func (p *poolFarm) reimage(id string) {
	began := time.Now()
	p.disks++
	old, _ := p.state.View().Member(id)
	key, invite := sha256.Sum256(fmt.Append(nil, p.disks)), p.invites["render"]
	p.commit(fleet.UseInvite{Hash: invite.Hash, ID: id, Key: key})
	p.commit(fleet.Rekey{ID: id, OldKey: old.Key, Key: key, Format: fleet.Format, Pool: invite.Labels})
	p.announce(id)
	p.spent += time.Since(began)
}

func TestOldDisksResultsCountForNothing(t *testing.T) {
	p := newPoolFarm(t, 1)
	p.push()
	old, _ := p.state.View().Member(p.temporary[0])
	p.reimage(old.ID)
	fresh, _ := p.state.View().Member(old.ID)

	for _, from := range []fleet.Member{old, fresh} {
		p.commit(fleet.SetProvision{ID: old.ID, Disk: from.Disk(), Provision: fleet.Provision{ConfigDigest: "a"}})
		p.commit(fleet.SetLocalHold{ID: old.ID, Disk: from.Disk(), Hold: fleet.Hold{On: true}})
		p.commit(fleet.RecordReports{Reports: []fleet.Report{{ID: old.ID, Disk: from.Disk(), Unable: "no"}}})

		m, _ := p.state.View().Member(old.ID)
		stored := []bool{m.Provision.HasValues(), m.Deployment.LocalHold.On, m.Deployment.Unable != ""}
		if isFresh := from.Key == fresh.Key; slices.Contains(stored, !isFresh) {
			t.Errorf("from the new disk: %v; stored: %v", isFresh, stored)
		}
	}
}
