package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/planner"
)

// smallFarm has one pool of two machines.
const smallFarm = "join v1; join a role=build; join b role=build; secret s role=build ok; push all ok; run"

// playFarm plays commands in smallFarm. Three more words each add a machine to its pool: a GOOD one, a BAD one that
// fails, and a bad one that is GONE after its failure.
func playFarm(t *testing.T, commands string) *world {
	t.Helper()
	words := strings.NewReplacer(
		"GOOD", "join ID role=build; run",
		"BAD", "join ID role=build; sick ID; run",
		"GONE", "join ID role=build; sick ID; run; remove ID",
	)

	w := newWorld(smallFarm)
	for i, command := range strings.Split(commands, ";") {
		guarded(t, func() { w.play(strings.ReplaceAll(words.Replace(command), "ID", fmt.Sprint("n", i))) })
	}
	return w
}

func TestWhatTheLastNewMachineGets(t *testing.T) {
	const nothing = ""
	for _, c := range []struct{ name, commands, want string }{
		{"removed failures with successes between", "GONE; GOOD; GONE; GOOD; GONE; GOOD", "#1"},
		{"failed machines that stay", "BAD; GOOD; BAD; GOOD; BAD; GOOD", "#1"},
		{"an old machine's failure ends after its removal",
			"sick b; push all ok; run; remove b; GOOD; GONE; GONE; GOOD", "#2"},
		{"an old machine's failure stays until then", "sick b; push all ok; run; GOOD; GONE; GONE; GOOD", nothing},
		{"three failures in a row", "GONE; GONE; GONE; GOOD", nothing},
		{"a success in another group", "GONE; GONE; join d role=db; run; GONE; GOOD", nothing},
		{"a push after three failures", "GONE; GONE; GONE; remove role=build; push all ok; run; GOOD", "#2"},
		{"a first push keeps its limit",
			"pause; GOOD; BAD; GOOD; BAD; GOOD; BAD; GOOD; push all ok; unpause; run", nothing},

		{"failed machines do not stop the next push", "BAD; GOOD; BAD; GOOD; BAD; push all ok; run; GOOD", "#2"},
		{"nor does one without labels", "join x; sick x; run; push all ok; run; GOOD", "#2"},
		{"nor does one stop the next secret", "BAD; GOOD; secret s role=build ok; run; GOOD", "#1"},
		{"nor one in an early stage", "BAD; order role=build; push all ok; run; remove failed; run; GOOD", "#2"},

		{"the canary of an empty pool", "remove role=build; GONE; GOOD", nothing},
		{"labels still count in an empty pool", "remove role=build; restart; GONE; push all ok; run; GOOD", "#2"},
		{"a new secret has not worked there",
			"remove role=build; secret s role=build all; GONE; push all ok; run; GOOD", nothing},

		{"the removed canary of a push", "push all all; run; remove failed; GOOD; GOOD", "#1"},
		{"the removed canary of a secret",
			"secret s role=build all; run; remove failed; push all ok; run; GOOD", nothing},
		{"the removed canary of a group", "join d role=db; sick d; run; remove d; GOOD; join e role=db; run", nothing},
		{"a removed voter", "join v2 role=build; sick v2; run; demote v2; remove v2; GOOD", nothing},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := playFarm(t, c.commands)
			got := nothing
			if last := w.hosts[len(w.hosts)-1]; last.good != nil {
				got = last.good.push.name
			}
			want(t, got, c.want)
		})
	}
}

func TestStatusShowsTheStopThatAnInviteWouldMeet(t *testing.T) {
	const failedDatabase = "join d role=db; sick d; run; remove d"
	for _, c := range []struct {
		name, commands, role string
		stopped              bool
	}{
		{"three failures", "GONE; GONE; GONE", "build", true},
		{"two failures", "GONE; GONE", "build", false},
		{"its group's canary", failedDatabase, "db", true},
		{"another group's canary", failedDatabase, "build", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := playFarm(t, c.commands)
			invite := fleet.Invite{
				Hash: fleet.InviteHash(nil), Expires: w.now + 3600, Uses: 1, Labels: map[string]string{"role": c.role},
			}
			w.commit(fleet.CreateInvite{Invite: invite})
			want(t, len(w.resumable()) > 0, c.stopped)

			revoked := w.clone()
			revoked.commit(fleet.RevokeInvite{InviteID: invite.ID()})
			want(t, len(revoked.resumable()), 0)

			guarded(t, func() {
				w.play("run")
				for _, stop := range planner.FoldStops(w.plan.Changes()) {
					w.resume(stop.ResumeAll()...)
				}
				w.play("join next role=" + c.role + "; run")
			})
			want(t, len(w.behind()), 0)
		})
	}
}

func TestOfflineMachinesDoNotWidenTheBatch(t *testing.T) {
	w := newWorld("join v1")
	for i := range 19 {
		w.play(fmt.Sprintf("join live%d; join dead%[1]d power=off", i))
	}
	guarded(t, func() { w.play("away power=off; push all ok; run") })
	want(t, slices.Max(w.waves), 2)
}
