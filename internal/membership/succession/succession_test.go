package succession

import (
	"testing"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

func TestAccept(t *testing.T) {
	ops, limited := bundletest.NewKey(t).Public, bundletest.NewKey(t).Public
	limited.Only = signed.Limit{"env=staging"}
	trust := Trust{Keys: []signed.Key{ops, limited}, Removed: map[string]int64{"removed": 50}}
	by := func(signer string, serial int64) signed.Confirmation {
		return signed.Confirmation{Fleet: "office", Signer: signer, Serial: serial}
	}
	own := ops.Fingerprint()
	foreign := signed.Confirmation{Fleet: "home", Signer: own, Serial: 900}

	for name, c := range map[string]struct {
		offered, saved signed.Confirmation
		accepted       bool
	}{
		"the first":                     {offered: by(own, 1), accepted: true},
		"newer":                         {by(own, 2), by(own, 1), true},
		"the same serial":               {by(own, 1), by(own, 1), false},
		"for another fleet":             {offered: foreign},
		"after another fleet's":         {by(own, 1), foreign, true},
		"by a stranger":                 {offered: by("stranger", 1)},
		"by a limited key":              {offered: by(limited.Fingerprint(), 1)},
		"by a removed key":              {offered: by("removed", 1)},
		"over a year after a removal":   {by(own, 51+MaxAhead), by("removed", 2*MaxAhead), true},
		"within a year of that removal": {by(own, 50+MaxAhead), by("removed", 2*MaxAhead), false},
		"after a removed key's":         {by(own, 901), by("removed", 900), true},
		"after a stranger's":            {by(own, 1), by("stranger", 900), true},
	} {
		if err := trust.Accept("office", c.offered, c.saved); (err == nil) != c.accepted {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestDecide(t *testing.T) {
	self, alder, birch := identity.PublicKey{1}, identity.PublicKey{2}, identity.PublicKey{3}
	learner := func(recovery string, revision uint64, voters ...identity.PublicKey) Position {
		return Position{Recovery: recovery, Revision: revision, Voters: voters, Member: true}
	}
	voter := func(recovery string, others ...identity.PublicKey) Position {
		return Position{Recovery: recovery, Voters: append(others, self), Member: true, Votes: true}
	}

	for name, c := range map[string]struct {
		own, confirmed Position
		want           Step
	}{
		"newer than the backup":        {learner("", 9, alder), Position{}, Wait},
		"approved after waiting":       {Position{Recovery: "a"}, learner("a", 9, alder), Follow},
		"in another recovery":          {learner("a", 1, alder), learner("b", 9, alder), Follow},
		"follows already":              {learner("a", 8, alder), learner("a", 9, alder), Stay},
		"with a forged revision":       {learner("a", 99, alder), learner("a", 9, alder), Follow},
		"with a removed voter":         {learner("a", 8, alder, birch), learner("a", 9, alder), Follow},
		"a voter of another recovery":  {voter("", alder), learner("a", 9, alder), Follow},
		"a voter that is behind":       {voter("a", alder), voter("a", alder, birch), Stay},
		"a voter that knows no others": {voter("a", alder), voter("a", birch), Follow},
		"a voter that was demoted":     {voter("a", alder, birch), learner("a", 9, alder, birch), Follow},
	} {
		if got := Decide(c.own, c.confirmed); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
