package follow

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
)

func TestLearnerSeesOnlyItsOwnResults(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.apply(approve("other"), provision("other"), provision("self"))
		q.wantCurrent(l, 0, 1)
		q.v0.restore(q.v0.state)

		for _, l := range []*Learner{l, q.start("other")} { // by commands, and by snapshot
			for _, id := range []string{"self", "other"} {
				if m, _ := l.View().Member(id); (m.Provision.LastError != "") != (id == l.cfg.Self) {
					q.Errorf("%s has %+v for %s", l.cfg.Self, m.Provision, id)
				}
			}
		}
	})
}

func TestHiddenCommitsSharePushes(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		before := q.v0.pushes.Load()
		for range backlogEntries + 10 {
			q.apply(provision("v0"))
			synctest.Wait()
		}
		q.wantCurrent(l, hiddenDelay, 1)
		if n := q.v0.pushes.Load() - before; n > 3 {
			q.Errorf("%d pushes", n)
		}
	})
}

func TestLearnerGetsAnOperatorsRequestWithItsResult(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		asked := fleet.SetProvision{ID: "self", Provision: fleet.Provision{Asked: true}}
		failed := fleet.SetProvision{ID: "self", Provision: fleet.Provision{Asked: true, LastError: "failed"}}
		for _, result := range []fleet.Payload{failed, provision("self")} {
			q.apply(provision("self"))
			q.wantCurrent(l, hiddenDelay, 1)
			before := l.View().Revision()

			q.apply(asked)
			synctest.Wait()
			if l.View().Revision() != before {
				q.Error("the request has had a write of its own")
			}
			q.apply(result)
			q.wantCurrent(l, 0, 1)
		}

		q.apply(asked) // A job may take long.
		q.wantCurrent(l, hiddenDelay, 1)

		q.apply(provision("self"))
		q.wantCurrent(l, 0, 1)
		asked.Provision.ConfigDigest = strings.Repeat("a", 64) // The result of an earlier job must not wait.
		q.apply(asked)
		q.wantCurrent(l, 0, 1)
	})
}

func announce(id, name string) fleet.Payload {
	return fleet.Announce{ID: id, Name: name, Format: 1}
}

func TestJoinsInABurstSharePushes(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.apply(provision("self"))
		q.wantCurrent(l, 0, 1)
		before := q.v0.pushes.Load()

		for i := range 300 {
			id := fmt.Sprint("m", i)
			q.apply(approve(id), announce(id, "first"), provision(id), announce(id, id))
			synctest.Wait()
		}
		q.apply(announce("self", "renamed"))
		q.wantCurrent(l, maxBurstDelay, 1)

		if n := q.v0.pushes.Load() - before; n > burstCommits+5 {
			q.Errorf("%d pushes", n)
		}
		self, _ := l.View().Member("self")
		if want, _ := q.v0.state.View().Member("self"); !reflect.DeepEqual(self, want) {
			q.Errorf("the learner has %+v, want %+v", self, want)
		}
		if got := slices.Collect(l.View().Named("first")); len(got) > 0 {
			q.Errorf("%d machines are listed under their former name", len(got))
		}
	})
}

func TestJoinsDoNotHideTheDigestOfAResumedStream(t *testing.T) {
	simulate(t, 1, func(q *testFleet, _ *Learner) {
		q.stop()
		q.apply(approve("before"))
		q.v0.cfg.Term = sync.OnceValue(func() uint64 { // This runs between the digest and the first command.
			q.apply(approve("after"))
			return 3
		})
		q.wantCurrent(q.start("self"), 0, 0)
	})
}

func TestJoinersShareASnapshot(t *testing.T) {
	simulate(t, 1, func(q *testFleet, _ *Learner) {
		first := q.v0.shared
		q.apply(approve("late"), provision("late"))
		q.wantCurrent(q.start("late"), 0, 1)
		if q.v0.snapshotFor("late") != first {
			q.Error("the snapshot was encoded again")
		}
	})
}

func TestSnapshotOfSeveralChunks(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.stop()
		for i := range 1100 {
			id := fmt.Sprint(i)
			q.apply(fleet.Approve{Member: fleet.NewMember{
				ID: id, Key: key(id), Name: strings.Repeat("x", fleet.MaxName),
				Labels:    map[string]string{"room": strings.Repeat("x", 500)},
				Endpoints: wire.Endpoints{Fleet: strings.Repeat("x", 250) + ":1"},
			}})
		}
		q.wantCurrent(q.start("0"), 0, 1)
		q.wantCurrent(q.start("self"), 0, 0) // The same in batches of commands.
	})
}

func TestCloseDoesNotWaitForALearner(t *testing.T) {
	simulate(t, 1, func(q *testFleet, _ *Learner) {
		q.stop()
		follower, err := q.v0.Begin("self", wire.FollowRequest{})
		q.must(err)
		go follower.Loop(q.Context(), func(...[]byte) error {
			select { // The learner reads slowly.
			case <-time.After(20 * time.Second):
			case <-q.Context().Done():
			}
			return nil
		})
		synctest.Wait()

		start := time.Now()
		if q.v0.Close(); time.Since(start) > 0 {
			q.Errorf("Close took %v", time.Since(start))
		}
	})
}

func TestCatchUpAfterAnAbsence(t *testing.T) {
	for missed, snapshots := range map[int]uint64{0: 0, 3: 0, backlogEntries + 1: 1} {
		simulate(t, 1, func(q *testFleet, l *Learner) {
			q.stop()
			q.apply(slices.Repeat([]fleet.Payload{provision("v0")}, missed)...)
			q.wantCurrent(q.start("self"), 0, snapshots)
		})
	}
}

func TestVoterInstallsASnapshot(t *testing.T) {
	simulate(t, 2, func(q *testFleet, l *Learner) {
		q.voters["v1"].apply(approve("a"), approve("b"))
		q.v0.restore(q.voters["v1"].state)
		q.wantCurrent(l, 0, 2)
	})
}

func TestVoterWithARolledBackDisk(t *testing.T) {
	for _, ids := range [][]string{{"a"}, {"a", "b", "c"}} {
		simulate(t, 1, func(q *testFleet, l *Learner) {
			backup := q.v0.state
			q.apply(approve("lost"))
			q.wantCurrent(l, 0, 1)
			q.stop()
			synctest.Wait()
			q.v0.restore(backup)

			if l = q.start("self"); l.Status().Following != "" {
				q.Error("it follows a voter that is behind")
			}
			for _, id := range ids {
				q.apply(approve(id))
			}
			q.wantCurrent(l, time.Minute, 1)
		})
	}
}

func TestLearnerSwitchesVoters(t *testing.T) {
	for name, fail := range map[string]func(*testFleet){
		"closed":     func(q *testFleet) { q.v0.Close() },
		"silent":     func(q *testFleet) { q.v0.mute.Store(true) },
		"leaderless": func(q *testFleet) { q.v0.leaderless.Store(true) },
		"demoted": func(q *testFleet) {
			q.apply(fleet.SetRole{ID: "v0", Role: fleet.RoleLearner})
		},
	} {
		simulate(t, 3, func(q *testFleet, l *Learner) {
			q.voters["v1"].down.Store(true)
			<-l.Updates()
			if time.Sleep(time.Minute); len(l.Updates()) > 0 || l.Status().LeaderID != "v0" {
				q.Fatalf("an idle learner changed: %+v", l.Status())
			}

			fail(q)
			time.Sleep(2*SilenceLimit + 2*time.Second)
			if l.Status().Following != "v2" || l.Stats().Switches != 1 || len(l.Updates()) == 0 {
				q.Errorf("%s: %+v", name, l.Status())
			}
		})
	}
}

func TestFleetWithoutALeaderCausesFewDials(t *testing.T) {
	simulate(t, 2, func(q *testFleet, _ *Learner) {
		for _, v := range q.voters {
			v.leaderless.Store(true)
		}
		if time.Sleep(10 * time.Minute); q.v0.dials.Load() > 20 {
			q.Errorf("%d dials", q.v0.dials.Load())
		}
	})
}

func TestHeartbeatIsShortUnlessSomethingHasChanged(t *testing.T) {
	simulate(t, 1, func(q *testFleet, _ *Learner) {
		follower, _ := q.v0.Begin("self", wire.FollowRequest{Revision: q.v0.view.Revision()})
		q.stop()

		var kinds []wire.PushKind
		ctx, cancel := context.WithTimeout(context.Background(), 4*HeartbeatEvery+time.Second)
		defer cancel()
		_ = follower.Loop(ctx, func(pushes ...[]byte) error {
			kind, _ := wire.ReadPushKind(pushes[0])
			if kinds = append(kinds, kind); len(kinds) == 3 {
				q.v0.cfg.Term = func() uint64 { return 99 }
			}
			return nil
		})

		const full, short = wire.PushHeartbeat, wire.PushShortHeartbeat
		if want := []wire.PushKind{full, short, short, full, short}; !slices.Equal(kinds, want) {
			t.Errorf("got %v, want %v", kinds, want)
		}
	})
}

func TestNewLeaderIsAnUpdate(t *testing.T) {
	simulate(t, 2, func(q *testFleet, l *Learner) {
		<-l.Updates()
		q.v0.cfg.Leader = func() (string, string) { return "v1", "" }
		q.v0.SendHeartbeat()
		if synctest.Wait(); len(l.Updates()) == 0 || l.Status().LeaderID != "v1" {
			q.Errorf("%+v", l.Status())
		}
	})
}

func TestRemoval(t *testing.T) {
	for revoked, command := range map[bool]fleet.Payload{
		true: fleet.Remove{Machines: []string{"self"}}, false: fleet.Leave{ID: "self"},
	} {
		simulate(t, 1, func(q *testFleet, _ *Learner) {
			q.apply(command)
			synctest.Wait()
			if got, _ := q.removed.Load("self"); got != revoked {
				q.Errorf("revoked: %v, want %v", got, revoked)
			}
		})
	}
	simulate(t, 1, func(q *testFleet, _ *Learner) {
		q.v0.stream.Load().end(wire.NewError(wire.CodeRevoked, "17", ""))
		synctest.Wait()
		if got, _ := q.removed.Load("self"); got != true {
			q.Error("the error was ignored")
		}
	})
}

func TestRemovedLearnerGetsNoLaterCommit(t *testing.T) {
	q := newTestFleet(t, 1)
	f, err := q.v0.Begin("self", wire.FollowRequest{Revision: 2})
	q.must(err)
	var got []byte
	q.must(f.Loop(t.Context(), func(pushes ...[]byte) error {
		if got == nil {
			q.apply(approve("earlier"), fleet.Remove{Machines: []string{"self"}}, approve("later"))
		}
		got = append(got, slices.Concat(pushes...)...)
		return nil
	}))
	if !bytes.Contains(got, []byte("earlier")) || bytes.Contains(got, []byte("later")) {
		t.Errorf("got %q", got)
	}
	if _, err := q.v0.Begin("self", wire.FollowRequest{}); err == nil {
		t.Error("it can follow again")
	}
}

func TestRecoveryIsNotFollowed(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.apply(fleet.Recover{ID: "v0", RecoveryID: "r"})
		if time.Sleep(time.Minute); l.Epoch() != 0 || l.Status().Following != "" {
			q.Errorf("epoch %d, %+v", l.Epoch(), l.Status())
		}
	})
}

func commandPush(previous uint64, command []byte) []byte {
	return (&wire.CommandPush{Prev: previous, Revision: previous + 1, Bytes: command}).Append(nil)
}

// hostilePushes must not change a learner at revision 2.
func hostilePushes() [][]byte {
	snapshot := func(id string, skip uint64) []byte {
		state := fleet.New()
		member := fleet.NewMember{ID: "v0", Key: key("v0")}
		_, _ = state.Apply(encode(fleet.Create{FleetID: id, Created: 1, Voter: member}))
		_, _ = state.Skip(skip, nil)
		return newSnapshot(state.View(), "").pushes()[0]
	}
	records := func(edit func([]byte) []byte, c fleet.Payload) []byte {
		state := fleet.New()
		member := fleet.NewMember{ID: "x", Key: key("x")}
		_, _ = state.Apply(encode(fleet.Create{FleetID: "office", Created: 1, Voter: member}))
		_, _ = state.Apply(encode(fleet.Set{Name: fleet.SettingPerSource, Value: "7"}))
		previous := state.View()
		_, _ = state.Apply(encode(c))
		_, record := state.View().LearnerRecord(previous, encode(c))
		return (&wire.CommandPush{Prev: 2, Revision: 3, Records: edit(record)}).Append(nil)
	}
	withKey := func(id, owner string) fleet.Payload {
		c := approve(id)
		c.Member.Key = key(owner)
		return c
	}
	return [][]byte{
		{},
		records(func(b []byte) []byte { return append(b, b[:len(b)-1]...) }, approve("cut")),
		records(func(b []byte) []byte { return bytes.Replace(b, []byte("learner"), []byte("leaving"), 1) },
			approve("voter")),
		records(bytes.Clone, approve("v0")),
		records(bytes.Clone, withKey("self", "thief")),
		records(bytes.Clone, withKey("clone", "self")),
		snapshot("office", 0),
		snapshot("other", 9),
		commandPush(2, []byte("junk")),
		commandPush(2, encode(fleet.Recover{ID: "v0", RecoveryID: "r"})),
		commandPush(3, encode(approve("gap"))),
		(&wire.CommandPush{Prev: 2, Revision: 1}).Append(nil),
		(&wire.SnapshotChunk{Count: 1, Bytes: []byte("junk")}).Append(nil),
		(&wire.Heartbeat{FleetID: "other", LeaderID: "x"}).Append(nil),
		(&wire.Heartbeat{FleetID: "office", Epoch: 1, LeaderID: "x"}).Append(nil),
	}
}

func TestHostilePushesChangeNothing(t *testing.T) {
	for i, push := range hostilePushes() {
		simulate(t, 1, func(q *testFleet, l *Learner) {
			before := l.View()
			if q.v0.inject(push); l.View() != before || l.Status().LeaderID != "v0" {
				q.Errorf("push %d was accepted", i)
			}
			q.apply(approve("control"))
			time.Sleep(time.Minute)
			q.wantCurrent(l, 0, l.Stats().Snapshots)
		})
	}
}

func TestEndlessSnapshotIsRefused(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		chunk := (&wire.SnapshotChunk{Count: 2, Bytes: make([]byte, wire.SnapshotChunkSize)}).Append(nil)
		q.v0.inject(slices.Repeat([][]byte{chunk}, wire.MaxSnapshot/wire.SnapshotChunkSize+1)...)
		if l.Status().Following != "" {
			q.Error("it keeps reading")
		}
	})
}

func FuzzPush(f *testing.F) {
	for _, push := range hostilePushes() {
		f.Add(push)
	}
	f.Fuzz(func(t *testing.T, push []byte) {
		simulate(t, 1, func(q *testFleet, l *Learner) {
			if q.v0.inject(push); l.View().FleetID() != "office" || l.Epoch() != 0 || l.View().Revision() < 2 {
				q.Errorf("accepted %q", push)
			}
		})
	})
}

func TestNewerFormatFreezesTheState(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.v0.inject(commandPush(2, []byte(`{"v":9,"kind":"teleport"}`)))
		q.apply(approve("a"), approve("b"))
		if time.Sleep(time.Minute); !l.Status().Frozen || l.Stats().Lag != 2 || q.v0.dials.Load() != 1 {
			q.Errorf("%+v, %+v", l.Status(), l.Stats())
		}
		q.stop()
		q.wantCurrent(q.start("self"), 0, 0)
	})
}

func TestWhenTheCacheIsSaved(t *testing.T) {
	simulate(t, 2, func(q *testFleet, l *Learner) {
		check := func(command fleet.Payload, wait time.Duration, want bool) {
			q.Helper()
			q.apply(command)
			q.wantCurrent(l, wait, 1)
			if saved := q.open("self").View().Revision() == l.View().Revision(); saved != want {
				q.Errorf("saved: %v", saved)
			}
		}
		check(approve("a"), HeartbeatEvery, false)
		check(approve("b"), saveEvery, true)
		check(fleet.Remove{Machines: []string{"a"}}, 0, true)
		check(fleet.SetRole{ID: "v1", Role: fleet.RoleLearner}, 0, true)
		check(provision("self"), time.Hour, false)

		blocker := filepath.Join(l.cfg.Dir, snapshotFile+".new")
		q.must(os.Mkdir(blocker, 0o700))
		check(fleet.Remove{Machines: []string{"b"}}, 0, false)
		q.must(os.Remove(blocker))
		check(provision("self"), 2*saveEvery, true)

		check(approve("c"), 0, false)
		q.stop()
		q.wantCurrent(q.open("self"), 0, 0)
	})
}

func TestOpenRefuses(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.stop()
		good := l.View().SnapshotFor("self")
		refuses := func(snapshot []byte, want error, edit func(*wire.Roster)) {
			q.Helper()
			cfg, seed := l.cfg, l.approval
			edit(&seed)
			cfg.FleetID = seed.FleetID
			cfg.Roster, _ = json.Marshal(seed)
			q.must(Install(cfg.Dir, true, nil, snapshot))
			if _, err := OpenLearner(cfg); err == nil || want != nil && !errors.Is(err, want) {
				q.Errorf("got %v, want %v", err, want)
			}
		}
		unchanged := func(*wire.Roster) {}
		refuses(slices.Concat(good[:11], []byte{9}, good[12:]), fleet.ErrFormatNewer, unchanged)
		refuses(good, ErrDamaged, func(r *wire.Roster) { r.FleetID = "other" })
		refuses(good, nil, func(r *wire.Roster) { r.Voters = nil })
	})
}

func TestCacheFromBeforeARecoveryIsIgnored(t *testing.T) {
	simulate(t, 1, func(q *testFleet, l *Learner) {
		q.stop()
		q.apply(fleet.Recover{ID: "v0", RecoveryID: "r"})
		cfg := l.cfg
		cfg.Roster, _ = json.Marshal(q.v0.state.View().Roster("self"))
		q.configs["self"] = cfg
		q.wantCurrent(q.start("self"), 0, 1)
	})
}
