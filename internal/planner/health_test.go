package planner_test

import (
	"testing"

	"pace-node/internal/planner"
)

const (
	// threeApps has only app1 ready for a change.
	threeApps = "join v1; join app1 role=app; join app2 role=app; join app3 role=app; push all ok; run;" +
		"notready all; back app1;"
	sickCanary = threeApps + "push all ok; run; drift app1; run;"
	night      = "back app2; back app3; back v1; run"
)

func TestUnhealthyCanaryStopsTheMachinesThatFollowLater(t *testing.T) {
	stories := map[string]storyOfStarts{
		"until it is healthy":   {sickCanary, []step{{night, ""}, {"back app1; run", "app2 app3 v1"}}},
		"until a resume":        {sickCanary, []step{{night, ""}, {"resume; run", "app2 app3 v1"}}},
		"under a new leader":    {sickCanary + "restart", []step{{night, ""}}},
		"although it is held":   {sickCanary + "hold app1", []step{{night, ""}}},
		"although it is off":    {sickCanary + "away app1", []step{{night, ""}}},
		"after the same files":  {sickCanary + "repush all 1; run", []step{{night, ""}}},
		"after a trial of them": {threeApps + "push app1 ok; run; drift app1; run; repush all 1", []step{{night, ""}}},
		"a resume is not for the next canary": {sickCanary + "resume; back app2; run; drift app2; run", []step{
			{"back app3; back v1; run", ""},
		}},
		"only in its group, if the push works elsewhere": {threeApps + "join d1 role=db; join d2 role=db; run;" +
			"notready d2; push all ok; run; drift app1; run", []step{{"back d2;" + night, "d2 v1"}}},
	}
	for _, absence := range []string{"away", "hold", "localhold"} {
		stories["after "+absence] = storyOfStarts{
			threeApps + "back all;" + absence + " app2; hold app3; push all ok; run; drift app1; run",
			[]step{{"release app2; back app2; run", ""}},
		}
	}
	for _, change := range []string{"secret a all ok", "label all rack=7"} {
		stories[change] = storyOfStarts{threeApps + change + "; run; drift app1; run", []step{
			{night, ""}, {"resume; run", "app2 app3 v1"},
		}}
	}
	playStories(t, stories)
}

func TestUnhealthyMachineStopsNothingElse(t *testing.T) {
	const sixApps = fourApps + "join app5 role=app; join app6 role=app; run;"
	playStories(t, map[string]storyOfStarts{
		"one of six": {sixApps + "notready app6; push all ok; run; drift app1; run", []step{
			{"back app6; run", "app6"},
		}},
		"a fix":      {sickCanary, []step{{"push all ok;" + night, "app1 app2 app3 v1"}}},
		"a rollback": {sickCanary, []step{{"rollback;" + night, "app1"}}},
		"a rollback to the files of a machine that was unhealthy before": {
			twoApps + "drift app1; hold app1; push all ok; run", []step{{"rollback; run", "app2 v1"}},
		},
		"a push after it turned unhealthy": {twoApps + "drift app1; hold app1; run", []step{
			{"push all ok; run", "app2 v1"},
		}},
		"a secret beside the stopped push": {sickCanary + "hold app1", []step{
			{"secret a all ok;" + night, "app2 app3 v1"},
		}},
		"its repair": {threeApps + "push all ok repair; run", []step{{"drift app1; run", "app1"}}},
		"its label on a spare": {"join v1; join app1 role=app; join spare; push all ok; run; drift app1; run", []step{
			{"label spare role=app; run", "spare"},
		}},
		"a new machine in a fleet that is all unhealthy": {twoApps + "drift all; run", []step{
			{"join app3 role=app; run", "app3"},
		}},
	})
}

func TestStopByHealthIsShownButNotRecorded(t *testing.T) {
	guarded(t, func() {
		w := newWorld(sickCanary + "join app4 role=app; run")
		verdict := w.lastVerdict()
		want(t, verdict.Progress, planner.Stopped)
		want(t, verdict.Result(), planner.Failure)
		want(t, verdict.StoppedBy, "app1")
		want(t, verdict.Resume, "#2")
		want(t, len(w.state.View().Rollout().Failures), 0)
		want(t, w.host("app4").good.push.name, "#1")
	})
}

func TestAdviceForALaterFailureDoesNotEndTheStopByHealth(t *testing.T) {
	guarded(t, func() {
		verdict := newWorld(sickCanary + "secret a all all; run").lastVerdict()
		want(t, verdict.StoppedBy, "app1")
		want(t, len(verdict.ResumeWith), 0)
	})
}
