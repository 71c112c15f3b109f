package planner_test

import (
	"strings"
	"testing"

	"pace-node/internal/planner"
)

// These tests are about a fleet of servers that differ, and about its order.

// newServers has staging on one machine, and two web servers. The voter vdb is production's database.
const newServers = `join vdb env=prod db=yes; join stage1 env=staging web=yes db=yes
	;join web1 env=prod web=yes; join web2 env=prod web=yes;`

const (
	stagingThenDatabase = "order env=staging db=yes;"
	servers             = newServers + stagingThenDatabase + "push all ok batch=5; run;"
	// moreServers adds two web servers in staging, and a database that is a learner in production.
	moreServers = servers + `join s2 env=staging web=yes; join s3 env=staging web=yes; join db2 env=prod db=yes; run;`
)

// starts plays commands, and returns the machines whose scripts start, in their order.
// Machines that start together are joined with "+", and "!" marks a failure.
func (w *world) starts(t *testing.T, commands string) string {
	t.Helper()
	var words []string
	var lastStart int64
	position := map[*host]int{}

	w.log = t.Logf
	w.onStart = func(h *host) {
		separator := " "
		if w.now == lastStart {
			separator = "+"
		}
		lastStart = w.now
		position[h] = len(words)
		words = append(words, separator+h.id)
	}
	w.onFailure = func(h *host) {
		if at, hasStarted := position[h]; hasStarted {
			words[at] += "!"
		}
	}
	guarded(t, func() { w.play(commands) })
	return strings.TrimSpace(strings.Join(words, ""))
}

// lastVerdict returns the verdict on the latest command.
func (w *world) lastVerdict() planner.Verdict {
	return w.plan.Verdict(w.orders[len(w.orders)-1].question)
}

func TestWhoStartsWhen(t *testing.T) {
	playStories(t, map[string]storyOfStarts{
		"a bad database file fails in staging, and nobody retries it": {servers, []step{
			{"push all db=yes; run", "stage1!"},
			{"wait", ""},
		}},
		"without an order, a bad database file does not reach the voter": {newServers + "push all ok; run", []step{
			{"push all db=yes canary=web1; wait", "web1 stage1!"},
		}},
		"a value that is bad in production stops at its first web server": {
			`join v1 role=ctl; join stage1 env=staging role=web; join web1 env=prod role=web
			;join web2 env=prod role=web; push all ok; run`,
			[]step{{"push all env=prod canary=env=staging; wait", "stage1 web1!"}},
		},
		"every kind of change follows the order": {servers, []step{
			{"secret password all ok; run", "stage1 vdb web1 web2"},
			{"unsecret password ok; run", "stage1 vdb web1 web2"},
			{"label all rack=7; run", "stage1 vdb web1 web2"},
			{"apply all; run", "stage1 vdb web1 web2"},
		}},
		"the first push follows the order": {newServers, []step{
			{stagingThenDatabase + "push all ok; run", "stage1 vdb web1 web2"},
		}},
		"a failed machine does not retry while a voter's failure stops the change": {
			"join v1 role=db; join v2 role=db; join d1 role=db; join d2 role=db; push all ok; run", []step{
				{"sick d2; sick v2; push all ok; wait", "d1 d2! v2!"},
				{"back all; resume; run", "d2 v2 v1"},
			},
		},
		"a retry that ready has put off does not start during a stop": {
			"join v1 role=db; join v2 role=db; join d1 role=db; join d2 role=db; push all ok; run", []step{
				{"sick d2; hold v1; hold v2; push all ok; run; notready d2; wait", "d1 d2!"},
				{"sick v2; release v2; run; back d2; wait", "v2!"},
			},
		},
		"transient failures that reach the limit end by themselves": {
			"join v1; join m1; join m2; join m3; push all ok; run", []step{
				{"sick m2; sick m3; push all ok failures=2; run; back all; wait", "m1 m2! m3! m2 m3 v1"},
			},
		},
		"two web servers in two groups do not restart together": {
			"join v1 role=ctl; join db1 role=db; join web1 web=yes; join web2 web=yes cache=true; push all ok; run",
			[]step{{"push all ok batch=5; run", "db1 web1 web2 v1"}},
		},
		"other labels make no group": {
			"join v1 role=ctl; join m1 rack=1 web=no; join m2 rack=2; push all ok; run", []step{
				{"sick m2; push all ok; run", "m1 m2! v1"},
			},
		},
		"two successes in staging do not narrow a stop to one group": {moreServers, []step{
			{"order env=staging; push all env=prod; wait", "s2 stage1 s3 db2!"},
		}},
		"staging that has the files already delays nobody": {moreServers, []step{
			{"away s3; push env=staging ok; run", "s2 stage1"},
			{"repush all 1; run", "db2 vdb web1 web2"},
		}},
		"pushes with opposite orders wait for each other, until a skip": {servers, []step{
			{"order env=prod; repush env=staging 1; order env=staging; repush env=prod 1; run", ""},
			{"secret a all ok; run", ""},
			{"skip; run", "stage1 web1 web2 vdb"},
		}},
		"a machine follows the order of its own push": {servers, []step{
			{"order web2; repush env=prod 1; run; away stage1; secret a all ok; run", "web2 web1 vdb"},
		}},
		"a limited key's ready delays a secret only until a skip": {servers, []step{
			{"push env=staging ok limited; run; notready stage1; secret a all ok; run", "stage1"},
			{"skip; run", "vdb web1 web2"},
		}},
		"once a stage has the change, it waits for no absent machine": {servers, []step{
			{"remove stage1; join stage2 env=staging; away stage2; lose web1; run", "web1"},
		}},
		"nor does it if all machines had the files of the newest push": {servers, []step{
			{"repush all 1; run", ""},
			{"remove stage1; join stage2 env=staging; away stage2; lose web1; run", "web1"},
		}},
		"a hotfix on one machine does not let its stage pass a staging that is off": {servers, []step{
			{"away stage1; push web1 ok; run", "web1"},
			{"hold vdb; repush all 1; run", ""},
			{"back stage1; release vdb; run", "stage1 vdb web2"},
		}},
		"a stopped label does not send the last stage first": {newServers + "push all ok; run", []step{
			{"hold stage1; sick web1; label env=prod rack=7; run", "web1!"},
			{stagingThenDatabase + "release stage1; back web1; push all ok; run", "stage1"},
			{"resume; run", "vdb web1 web2"},
		}},
		"a canary that waits to reboot holds the later stages": {moreServers, []step{
			{"inuse stage1; push all db=yes reboot; run", "s2 stage1 s3"},
			{"back stage1; run", "stage1!"},
		}},
		"so does a canary that somebody must reboot": {moreServers, []step{
			{"noreboot stage1; push all ok reboot; run", "s2 stage1 s3"},
			{"back stage1; run", "db2 vdb web1 web2"},
		}},
		"a canary that only has to reboot keeps its rank": {servers, []step{
			{"hold db=yes; inuse all; push all all reboot; run; skip; run; skip; run", "web1"},
			{"release db=yes; back all; run", "web1!"},
		}},
		"a canary that waits to reboot gets a new secret after staging": {servers, []step{
			{"inuse web1; inuse web2; push all ok reboot; run", "stage1 vdb web1"},
			{"secret a all all; run", "stage1!"},
		}},
		"a second bad push does not pass a staging that was already broken": {servers, []step{
			{"secret a all all; run; push all all; wait", "stage1! stage1! stage1!"},
			{"hold stage1; run", ""},
		}},
		"a resumed push that fails in staging again stays there after a fix for staging": {servers, []step{
			{"push all db=yes; run; resume; run", "stage1! stage1!"},
			{"push env=staging ok; wait", "stage1"},
			{"push all ok; run", "stage1 vdb web1 web2"},
		}},
		"removing a staging that was already broken does not release what has failed there": {servers, []step{
			{"sick stage1; label stage1 rack=7; run; push all ok; run", "stage1! stage1!"},
			{"remove stage1; wait", ""},
			{"skip; run", "vdb web1 web2"},
		}},
		"nor does a hold": {servers, []step{
			{"sick stage1; push all ok; run; resume; run", "stage1! stage1!"},
			{"hold stage1; run", ""},
			{"skip; run", "vdb web1 web2"},
		}},
		"an apply command does not excuse the next bad push": {moreServers, []step{
			{"push all db=yes; run; apply stage1; run", "s2 stage1! stage1!"},
			{"push all db=yes; run", "stage1!"},
			{"push env=staging ok; run", "stage1 s2 s3"},
		}},
		"nor does a good secret": {moreServers + "join db3 env=prod db=yes; run", []step{
			{"push all env=prod; run; secret a db2 ok; run", "s2 stage1 s3 db2! db2!"},
			{"push all env=prod; run", "s2 stage1 s3 db2!"},
		}},
		"--canary goes first only in its own stage": {servers, []step{
			{"push all ok canary=web2; run", "stage1 vdb web2 web1"},
			{"secret a all ok; run", "stage1 vdb web2 web1"},
		}},
		"a stage that is still busy with an earlier push goes first with the next": {moreServers, []step{
			{"hang stage1; push stage1 ok; run", "stage1"},
			{"push all db=yes; run", ""},
			{"back stage1; run", "s2 stage1!"},
		}},
		"long downloads keep the order with a chosen canary": {tenMachines, []step{
			{"order role=ctl; push all ok large canary=env=staging; run", "v2 v3 v1 d3 w1 d1 w2 d2 w3 w4"},
		}},
		"a skip of a silent canary lets the changes go on that it has not run": {servers, []step{
			{"inuse stage1; push stage1 ok reboot; run; away stage1; hold stage1", "stage1"},
			{"secret a all ok; run; skip secret:a; run", "vdb web1 web2"},
		}},
		"a renewal alone waits for no stage": {"helper all;" + servers, []step{
			{"notready stage1; renew all; run", "vdb web1 web2"},
		}},
		"a renewal leaves out a change that waits for a stage": {"helper all;" + servers, []step{
			{"away stage1; push all ok; run; renew all; run", "vdb web1 web2"},
			{"back stage1; run", "stage1 vdb web1 web2"},
		}},
		"the next stage waits for the last wave of a stage": {moreServers, []step{
			{"order env=staging; hang s3; push all ok batch=5; run", "s2 stage1 s3"},
			{"back s3; run", "db2+web1 web2 vdb"},
		}},
		"a laptop that is off delays nobody": {moreServers, []step{
			{"away s3; push all ok; run", "s2 stage1 db2 vdb web1 web2"},
		}},
		"a new leader waits for the rest of a stage to reconnect": {moreServers, []step{
			{"away stage1; push all db=yes; ticks 2; elect; ticks 2; back stage1; run", "s2 s3 stage1!"},
		}},
	})
}

func TestStatusNamesTheSkipThatLetsTheNextStageGoOn(t *testing.T) {
	for name, c := range map[string]struct{ trouble, awaited, then string }{
		"all of staging is off":         {"away stage1", "stage1", "vdb web1 web2"},
		"staging's download is endless": {"trickle stage1", "stage1", "vdb web1 web2"},
		"staging cannot start":          {"fulldisk stage1", "stage1", "vdb web1 web2"},
		"the database lacks the voter":  {"join v2 env=prod; run; away v2", "vdb", "web1 web2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(servers + c.trouble)
			w.starts(t, "push all ok; run")
			want(t, w.lastVerdict().Stage.WaitsFor, c.awaited)
			want(t, w.lastVerdict().Stage.Group, new(w.member(w.host(c.awaited))).Group())
			want(t, w.starts(t, "skip; run"), c.then)
		})
	}
}

// wantTurn compares the stage of a verdict, apart from its group and its skip.
func wantTurn(t *testing.T, verdict planner.Verdict, stage *planner.Stage) {
	t.Helper()
	got := *verdict.Stage
	got.Group, got.Skip = "", ""
	want(t, got, stage)
}

func TestVerdictSaysWhichStageRuns(t *testing.T) {
	w := newWorld(servers + "push all ok")
	for _, stage := range []*planner.Stage{
		{Number: 1, Count: 3, Machines: "env=staging", Next: "db=yes", WaitsFor: "stage1"},
		{Number: 2, Count: 3, Machines: "db=yes", Next: "all others", WaitsFor: "vdb"},
		{Number: 3, Count: 3, Machines: "all others"},
	} {
		w.play("tick")
		wantTurn(t, w.lastVerdict(), stage)
		wantTurn(t, w.plan.Changes()[0], stage)
	}
	w.play("run")
	want(t, w.lastVerdict().Stage == nil, true)
}

func TestVerdictSaysInWhichStageAChangeHasStopped(t *testing.T) {
	for failing, stage := range map[string]*planner.Stage{
		"stage1": {Number: 1, Count: 3, Machines: "env=staging", Next: "db=yes", WaitsFor: "stage1"},
		"vdb":    {Number: 2, Count: 3, Machines: "db=yes", Next: "all others", WaitsFor: "vdb"},
		"web1":   {Number: 3, Count: 3, Machines: "all others"},
	} {
		t.Run(failing, func(t *testing.T) {
			w := newWorld(servers + "sick " + failing + "; push all ok; run")
			wantTurn(t, w.lastVerdict(), stage)
			wantTurn(t, w.plan.Changes()[0], stage)
		})
	}
}

func TestNextStageMayBeOneThatHasNotAnswered(t *testing.T) {
	w := newWorld(servers + "join v2 env=prod; run; elect; away vdb; push all ok; tick")
	want(t, w.lastVerdict().Stage.Next, "db=yes")
}

// A first push carries all labels of its machine, so its failure stops those too.
func TestOneFailedAttemptIsOneStop(t *testing.T) {
	w := newWorld(newServers)
	want(t, w.starts(t, "hold stage1; sick web1; push all ok; run"), "web1!")
	stopped := planner.FoldStops(w.plan.Changes())[0]
	want(t, stopped.ResumeAll(), []string{"#1", "env=prod", "web=yes"})
	want(t, stopped.Also, []string{"db=yes", "env=prod", "web=yes"})
	want(t, w.lastVerdict().ResumeWith, stopped.ResumeWith)

	// The way out is a push with an order, and then one resume.
	want(t, w.starts(t, stagingThenDatabase+"push all ok; release stage1; run; back web1"), "")
	stopped = planner.FoldStops(w.plan.Changes())[0]
	want(t, w.starts(t, "resume "+strings.Join(stopped.ResumeAll(), " ")+"; run"), "stage1 vdb web1 web2")
}

func TestLongGroupNamesStayApart(t *testing.T) {
	long := strings.Repeat("a", 60) + "=yes " + strings.Repeat("b", 60) + "=yes"
	w := newWorld("join v1 role=ctl; join m1 web=yes " + long + "; join m2 " + long + " db=yes; push all ok; run")
	want(t, w.starts(t, "push all db=yes; run"), "m1 m2!")
}
