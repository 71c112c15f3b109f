package planner_test

import (
	"strings"
	"testing"
)

// These sequences have one machine that hangs, is sick or is absent, or a fleet that has no bundle yet.

const (
	twoApps   = "join v1; join app1 role=app; join app2 role=app; push all ok batch=5; run;"
	fourApps  = twoApps + "join app3 role=app; join app4 role=app; run;"
	unnoticed = "push all ok; run;" // a release whose fault no script notices
)

func TestRejectedFilesTakeNoPlaceFromARollback(t *testing.T) {
	playStories(t, map[string]storyOfStarts{
		"a fix hangs": {twoApps + unnoticed + "hang app1; push all ok; run", []step{
			{"rollback 1; run", "app2 v1"},
		}},
		"a secret hangs": {twoApps + unnoticed + "hang app1; secret a app1 ok; run", []step{
			{"rollback 1; run", "app2 v1"},
		}},
		"a renewal hangs": {"helper all;" + twoApps + unnoticed + "hang app1; renew app1; run", []step{
			{"rollback 1; run", "app2 v1"},
		}},
		"but an earlier rollback keeps its place": {fourApps + unnoticed + "hang all", []step{
			{strings.Repeat("rollback 1; run;", 3), "app1"},
		}},
		"also beyond its canary": {fourApps + unnoticed + "hang all; back app1", []step{
			{strings.Repeat("rollback 1; run;", 3), "app1 app2 app3"},
		}},
	})
}

func TestFailingFirstBundleStaysOnOneMachine(t *testing.T) {
	const (
		labelled = "join m1 role=web; join m2 role=db; join m3 role=cache;"
		secrets  = "join m1; join m2; join m3; secret a m1 ok; secret b m2 ok; secret c m3 ok"
	)
	tries := []step{
		{strings.Repeat("push all all; run;", 3), "m1! m1! m1!"},
		{"resume; run", "m1!"},
		{"push all ok; run", "m1 m2 m3 v1"},
	}
	playStories(t, map[string]storyOfStarts{
		"with labels":                    {"join v1;" + labelled, tries},
		"with secrets":                   {"join v1;" + secrets, tries},
		"if they join between two tries": {"join v1; push all all; run;" + labelled, tries},
		"but a newcomer's bad label stops no good push": {twoApps + "join n1 role=bad; label n1 x=bad; run", []step{
			{"push all ok; run", "n1! app1 app2 v1"},
			{"push all ok; run", "n1! app1 app2 v1"},
		}},
	})
}

func TestMissingCanary(t *testing.T) {
	const withLaptop = "helper all; join v1; join a1 role=laptop; join w1 role=web; push all ok; run; renew all; run;"
	playStories(t, map[string]storyOfStarts{
		"delays no renewal": {withLaptop + "push all ok; tick; away a1; run; push all ok; run", []step{
			{"renew w1; run", "w1"},
		}},
		"keeps other secrets waiting too": {fourApps, []step{
			{"secret a all all; tick; away busy; run", "app1"},
			{"secret b all all; tick; away busy; run; secret c all all; run", ""},
		}},
	})
}

func TestSecretThatMadeStagingUnhealthyKeepsWaiting(t *testing.T) {
	const sickStaging = servers + "notready env=prod; secret a all ok; run; drift stage1; run"
	playStories(t, map[string]storyOfStarts{
		"after another secret": {sickStaging, []step{
			{"secret b stage1 ok; run; back env=prod; run", "stage1"},
			{"apply stage1; run", "stage1 vdb web1 web2"},
		}},
		"after a label": {sickStaging, []step{
			{"label stage1 rack=7; run; back env=prod; run", "stage1"},
		}},
		"but its next value goes on": {sickStaging, []step{
			{"secret a all ok; run; back env=prod; run", "stage1 vdb web1 web2"},
		}},
	})
}

func TestHoldsDoNotSpreadABadRollback(t *testing.T) {
	for trouble, next := range map[string]string{"sick": "resume", "hang": "", "cutoff": "rollback 1"} {
		t.Run(trouble, func(t *testing.T) {
			w := newWorld(fourApps + unnoticed)
			w.starts(t, trouble+" all; rollback 1; run; minutes 6; run")
			want(t, w.lastVerdict().Hold, "pacectl hold app1")

			w.starts(t, "hold app1;"+next+"; run; minutes 6; run")
			want(t, w.lastVerdict().Remedy, "pacectl output app2")
			want(t, w.lastVerdict().Hold, "")

			if next == "resume" { // A second failure of app2 is no reason to blame it either.
				w.starts(t, "resume; run")
				want(t, w.lastVerdict().Hold, "")
			}
		})
	}
}
