package planner_test

import "testing"

func TestWhichFailedMachineIsTheNextCanary(t *testing.T) {
	const webServers = "join v1 role=ctl; join w1 role=web; join w2 role=web; join w3 role=web; push all ok; run;"

	playStories(t, map[string]storyOfStarts{
		"one whose failure has stopped nothing goes last": {webServers + "sick w2", []step{
			{"push all ok; run", "w1 w2! w3 v1"},
			{"push all ok; run", "w1 w3 w2! v1"},
			{"apply w2; run; push all ok; run", "w2! w1 w2! w2! w3 v1"},
			{"secret a all ok; run", "w1 w3 w2! v1"},
		}},
		"one whose push is stopped goes first": {webServers, []step{
			{"push all all canary=w2; run; push all all; run", "w2! w2!"},
		}},
		"so does one whose secret was replaced": {webServers, []step{
			{"secret a w2 all; run; secret a all all; push all ok; run", "w2! w2!"},
		}},
		"so does one whose upgrade was replaced": {"helper all;" + webServers, []step{
			{"upgrade all all; run; upgrade all all; run", "w1! w1!"},
		}},
		"a resumed canary stops the change again, until it is held": {webServers + "sick w1", []step{
			{"push all ok; run; resume; run; resume; run", "w1! w1! w1!"},
			{"hold w1; run", ""},
			{"resume; run", "w2 w3 v1"},
		}},
		"so does a new machine": {webServers + "join n1 role=web", []step{
			{"push all all; run; resume #2 role=web; run", "n1! n1!"},
		}},
		"no stage waits for the chosen canary of a later stage": {servers + "hang web2; apply web2; run", []step{
			{"push all ok canary=web2; run", "stage1 vdb"},
		}},
	})
}
