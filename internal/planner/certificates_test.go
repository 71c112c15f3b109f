package planner_test

import (
	"strings"
	"testing"

	"pace-node/internal/planner"
)

// certified has three web servers and a database, which use certificates from the helper.
const certified = `helper all; join v1 role=ctl; join d1 role=db; join w1 role=web; join w2 role=web; join w3 role=web
	;push all ok batch=5; run; renew all; run;`

func TestWhoRenewsWhen(t *testing.T) {
	type step struct{ commands, want string }
	for name, steps := range map[string][]step{
		"a failure brakes its group until shortly before the end": {
			{"sick w1; renew w1; run; away w1", "w1!"},
			{"days 21; run", "d1+v1"},
			{"days 6; run", ""},
			{"days 1; run", "w2 w3"},
		},
		"a hold on the failed machine ends the brake": {
			{"sick w1; renew role=web; run", "w1!"},
			{"hold w1; run", "w2 w3"},
		},
		"the brake lasts until a retry succeeds": {
			{"sick w1; renew role=web; run", "w1!"},
			{"days 1; run", "w1!"},
			{"back w1; days 1; run", "w1 w2 w3"},
		},
		"a renewal is retried even if one failure stops a change": {
			{"push role=web ok failures=1; run; sick w1; renew w1; run", "w1 w2 w3 w1!"},
			{"back w1; days 1; run", "w1"},
		},
		"a machine that falls silent in its renewal brakes": {
			{"renew role=web; tick; away w1; run", "w1"},
		},
		"a failure that a change explains does not brake": {
			{"push role=web all; run; renew role=web; run", "w1! w2 w3"},
		},
		"a failed revert brakes": {
			{"label w1 x=a; push x=a ok; run; sick w1; label w1 x=b; run", "w1 w1!"},
			{"renew w2; run", ""},
		},
		"a renewal leaves out a push that waits for its canary, and the secret behind it": {
			{"away d1; push all ok canary=d1; secret a w2 all; run; renew w2; run", "w2"},
		},
		"a renewal leaves out a secret that fails only on its machine": {
			{"sick w3; secret a role=web ok; run", "w1 w2 w3!"},
			{"back w3; renew w3; run", "w3 w3"},
		},
		"a push that is moving brings the certificate along": {
			{"push role=web ok; renew role=web; run", "w1 w2 w3"},
		},
		"shortly before the end, a renewal waits for no slow canary": {
			{"days 28; hang d1; renew all; push all ok; hold v1; run", "d1 w1 w2 w3"},
		},
		"a push waits for a renewal with the earlier push": {
			{"hang w2; renew w2; run; push role=web ok; run", "w2"},
		},
		"servers with different pushes do not renew together": {
			{"push w1 ok; run; renew role=web; run", "w1 w1 w2 w3"},
		},
		"a voter does not renew together with the other half of its group": {
			{"label v1 role=db; run; renew role=db; run", "v1 d1 v1"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(certified)
			for _, step := range steps {
				want(t, w.starts(t, step.commands), step.want)
			}
		})
	}
}

// apply may restart a service, and so hide for a while what check has found.
func TestUnhealthyCanaryRenewsAndItsPushStaysStopped(t *testing.T) {
	w := newWorld(certified + "push role=web ok repair; tick; pause; tick; drift w1; tick; unpause")
	for _, commands := range []string{"renew w1; run", "drift w1; wait"} {
		want(t, w.starts(t, commands), "w1")
		want(t, w.resumable(), []string{"#2"})
	}
	want(t, w.starts(t, "resume; run"), "w2 w3")
}

func TestStatusNamesTheChangeThatARenewalNeeds(t *testing.T) {
	for name, c := range map[string]struct{ commands, change string }{
		"a stopped label":          {"label all x=bad", "x=bad"},
		"a label that waits":       {"away d1; push all ok canary=d1; label w1 x=fine", "x=fine"},
		"a secret's removal":       {"secret a all ok; run; unsecret a all", "secret:a-"},
		"a push that it has begun": {"push role=web all", "#2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(certified)
			w.starts(t, c.commands+"; run; days 25; run")
			certificate := w.plan.CertificateOf(new(w.member(w.host("w1"))))
			want(t, certificate.State, planner.CertificateOverdue)
			want(t, strings.Contains(certificate.Why, c.change), true)
		})
	}
}
