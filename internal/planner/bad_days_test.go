package planner_test

import (
	"strings"
	"testing"

	"pace-node/internal/fleet"
)

// These sequences show that nothing skips a stage as a side effect. servers_test.go has their fleets.

// storyOfStarts is a fleet, and the machines that start after each step.
type storyOfStarts struct {
	fleet string
	steps []step
}

func playStories(t *testing.T, stories map[string]storyOfStarts) {
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			w := newWorld("")
			w.starts(t, story.fleet)
			for _, step := range story.steps {
				want(t, w.starts(t, step.commands), step.want)
			}
		})
	}
}

// beforeTheNight has a push that works in staging, while production is not ready for it.
const beforeTheNight = "order env=staging; notready env=prod; push all ok; run;"

func TestProductionGetsOnlyWhatWorksInStaging(t *testing.T) {
	playStories(t, map[string]storyOfStarts{
		"staging fails its check later": {servers + beforeTheNight, []step{
			{"drift stage1; run; back env=prod; run", ""},
			{"back stage1; run", "web1 web2 vdb"},
		}},
		"a resume does not make staging healthy": {servers + beforeTheNight, []step{
			{"drift stage1; run; resume; back env=prod; run", ""},
		}},
		"a fix for a sick staging passes nothing": {servers + beforeTheNight, []step{
			{"drift stage1; run; resume; push env=staging ok; back env=prod; run", "stage1"},
		}},
		"nor does a rollback of staging": {servers + beforeTheNight, []step{
			{"repush env=staging 2 restores=1; run; back env=prod; run", "stage1"},
		}},
		"an apply command needs a machine that ran it": {moreServers + "label s2 x=1; label web1 x=1; run", []step{
			{"away s2; apply x=1; run", ""},
		}},
		"a renewal does not hide a failing check": {"helper all;" + servers + beforeTheNight +
			"drift stage1; run; renew stage1; run", []step{
			{"back env=prod; run", ""},
		}},
		"nor does a repair": {servers + "order env=staging; notready env=prod; push all ok repair; run", []step{
			{"secret a stage1 ok; run; drift stage1; wait; back env=prod; run", "stage1 stage1"},
			{"apply stage1; run", "stage1 web1 web2 vdb"},
		}},
		"the failed database is held during the next push": {moreServers, []step{
			{"push all db=yes; run; hold stage1", "s2 stage1!"},
			{"push all db=yes; run", "s2 s3"},
		}},
		"the failed database is off during the next push": {moreServers, []step{
			{"push all db=yes; run; away stage1", "s2 stage1!"},
			{"push all db=yes; run", "s2 s3"},
		}},
		"staging fails after a resume, and is held": {servers, []step{
			{"push all db=yes; run; resume; run", "stage1! stage1!"},
			{"hold stage1; run", ""},
		}},
		"staging fails after a resume, and is relabelled": {servers, []step{
			{"push all db=yes; run; resume; run", "stage1! stage1!"},
			{"label stage1 db-; run", "stage1"},
		}},
		"staging fails after a resume, and is moved to production": {servers, []step{
			{"order env=staging; push all db=yes; run; resume; run", "stage1! stage1!"},
			{"label stage1 env=prod; run", "stage1!"},
		}},
		"staging runs the push of a limited key": {servers + "order; push env=staging ok limited; run", []step{
			{"secret a all all; run", "stage1!"},
		}},
		"a web server that is labelled as a database proves nothing": {moreServers, []step{
			{"hold stage1; push all db=yes; run", "s2 s3"},
			{"hold s2; label s2 db=yes; run", ""},
		}},
		"nor does it once it has failed, and its label is taken back": {moreServers, []step{
			{"hold stage1; push all db=yes; run; label s2 db=yes; run", "s2 s3 s2!"},
			{"label s2 db-; run", "s2"},
		}},
		"a bad label is corrected in a broken staging alone": {servers, []step{
			{"push all db=yes; run; label all x=bad; run", "stage1! stage1!"},
			{"label stage1 x=fine; push all ok; run", "stage1"},
		}},
		"a bad label is corrected under a limited key": {servers + "order; push env=staging ok limited; run", []step{
			{"label all x=bad; run; label stage1 x=fine; run", "stage1! stage1"},
		}},
		"--canary sends no machine ahead": {servers + "away stage1", []step{
			{"push all ok canary=env=prod; run", ""},
		}},
		"a hotfix in another group lets no reinstalled machine pass": {servers, []step{
			{"away stage1; push web1 db=yes; run; repush all 1; run; lose vdb; run", "web1 vdb"},
		}},
		"an empty stage passes no secret, but a label can fill it": {servers, []step{
			{"remove stage1; secret a all ok; run", ""},
			{"label web2 env=staging; run", "web2 vdb web1"},
		}},
		"half of a group is no majority": {moreServers + beforeTheNight, []step{
			{"drift s3; run; back env=prod; run", ""},
		}},
	})
}

func TestStagesDelayNothingWithoutAReason(t *testing.T) {
	const fiveWebServers = moreServers + "join s4 env=staging web=yes; join s5 env=staging web=yes;" +
		"join s6 env=staging web=yes; run;"
	playStories(t, map[string]storyOfStarts{
		"one machine of a group is sick": {fiveWebServers + beforeTheNight, []step{
			{"drift s3; run; back env=prod; run", "db2 web1 web2 vdb"},
		}},
		"that machine was the group's canary": {fiveWebServers + beforeTheNight, []step{
			{"drift s2; run; back env=prod; run", "db2 web1 web2 vdb"},
		}},
		"staging has moved on to its next pushes": {servers + beforeTheNight, []step{
			{"push env=staging ok limited; run; push env=staging all limited; run", "stage1 stage1!"},
			{"back env=prod; run", "web1 web2 vdb"},
		}},
		"the change is not for staging": {servers + "away stage1; push all ok; run", []step{
			{"secret a env=prod ok; run", "vdb web1 web2"},
		}},
		"a new machine gets what its group runs": {servers + "secret a all ok; run; drift stage1; run", []step{
			{"push all all; run; join web3 env=prod web=yes; run", "stage1! web3"},
		}},
		"staging does not wait for a canary whose reboot waits for staging": {servers, []step{
			{"inuse web1; hold db=yes; hold web2; push all ok reboot; run; skip; run; skip; run", "web1"},
			{"release all; label all rack=7; back web1; run", "stage1 vdb web1 web2"},
		}},
	})
}

func TestSkipCoversOneChangeAndOneStage(t *testing.T) {
	const production = "vdb web1 web2"
	playStories(t, map[string]storyOfStarts{
		"other changes still wait": {servers + "away stage1; push all all; secret a all ok; run", []step{
			{"skip secret:a; run", production},
			{"secret a all ok; run", ""},
		}},
		"other stages still count": {servers + "hold stage1; push all ok; run", []step{
			{"skip; hold vdb; restart; run", ""},
			{"skip; run", "web1 web2"},
		}},
		"the same label waits again": {servers + "away stage1; label db=yes rack=7; run", []step{
			{"skip; run", "vdb"},
			{"label web1 rack=7; run", ""},
		}},
		"the helper's next late answer waits again": {servers + "hold stage1; helper all; run", []step{
			{"skip; run", production},
			{"helper some; join v2 env=prod; run; elect; join web3 env=prod web=yes; run", "v2 web3"},
			{"elect; run", ""},
		}},
		"a failure there stops only that stage": {moreServers + "sick s2; push all ok failures=1; run", []step{
			{"skip; run", "db2 " + production},
		}},
		"its canary waits to reboot": {servers + "inuse stage1; push all ok reboot; run", []step{
			{"skip; run", production},
		}},
		"its chosen canary is off": {servers + "away stage1; push all ok canary=stage1; run", []step{
			{"skip; run", production},
		}},
		"its script fills the batch": {servers + "push all ok; run; hang stage1; apply stage1; run", []step{
			{"secret a all ok; run; skip secret:a; run", production},
		}},
	})
}

func TestStageWithoutAPushPassesNoSecret(t *testing.T) {
	view := newWorld(newServers + "order env=staging; push env=prod ok; secret a all ok").state.View()
	secret, _ := view.Secret("a")
	stages := view.Stages(view.Rollout().Newest().Order)
	for c, last := range map[fleet.Change]int{secret.Change(): 0, fleet.PushChange(1): 1} {
		stage, _ := stages.FurthestStage(c)
		want(t, stage, last)
	}
}

// An operator who reads that the push is the obstacle may skip staging for that push, instead of for the secret.
func TestAWaitingSecretIsNotBlamedOnAStoppedPush(t *testing.T) {
	w := newWorld("")
	w.starts(t, servers+"push all all; run; secret a all ok; run")

	var blameTheSecret []string
	for _, m := range w.lastVerdict().Machines {
		if strings.Contains(m.Why, "secret:a") {
			blameTheSecret = append(blameTheSecret, m.Name)
		}
	}
	want(t, strings.Join(blameTheSecret, " "), "vdb web1 web2")
}
