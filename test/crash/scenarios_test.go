//go:build e2e

package crash

import (
	"fmt"
	"testing"
	"time"

	"pace-node/test/lab"
)

func birchWaits(p *pair) {
	p.alder.Start().Commit()
	p.alder.AwaitGreeting("old")
	p.alder.Run("rollout", "pause") // TestApply covers provisioning.
	p.birch.Start().Asks(p.alder)
}

func birchIsLearner(p *pair) {
	p.alder.Start().Commit()
	p.birch.Join(p.alder)
	p.alder.AwaitFleet("provisions birch", func(f lab.Fleet) bool {
		return f.Member("birch").Provisioning == "provisioned"
	})
}

func birchIsVoter(p *pair) {
	birchIsLearner(p)
	p.alder.Promote(p.birch)
}

// startBoth starts the two machines, one of them as the victim.
func (r *trial) startBoth(victim *lab.Node) {
	r.choose(victim)
	r.alder.Start()
	r.birch.Start()
}

// command returns an action that runs a command.
func command(n *lab.Node, args ...string) func() { return func() { n.Try(args...) } }

// birchHasRole returns the goal that birch is alder's only fellow member, with that role.
func birchHasRole(role string) func(lab.Fleet) bool {
	return func(f lab.Fleet) bool { return len(f.Members) == 2 && f.Member("birch").Role == role }
}

// birchRunsAs is birchHasRole for birch itself, which must also have switched its mode.
func birchRunsAs(role string) func(lab.Fleet) bool {
	return func(f lab.Fleet) bool { return f.View.Mode == role && birchHasRole(role)(f) }
}

func isAlone(f lab.Fleet) bool { return len(f.Members) == 1 && f.Members[0].Name != "" && f.View.Leads }

func TestFirstStart(t *testing.T) {
	scenario{run: func(r *trial) {
		r.choose(r.birch)
		r.change(func() {}, isAlone)
	}}.test(t)
}

func TestJoin(t *testing.T) {
	scenario{birchWaits, func(r *trial) {
		r.startBoth(r.birch)
		r.change(command(r.alder, "--enroll-approve="+r.birch.Asks(r.alder)), birchHasRole("learner"))
		r.alder.Commit(r.birch)
	}}.test(t)
}

func TestLeaderApproves(t *testing.T) {
	scenario{birchWaits, func(r *trial) {
		r.startBoth(r.alder)
		r.change(command(r.alder, "--enroll-approve="+r.birch.Asks(r.alder)), birchHasRole("learner"))
		r.alder.Commit(r.birch)
	}}.test(t)
}

func TestApply(t *testing.T) {
	scenario{birchIsLearner, func(r *trial) {
		r.startBoth(r.birch)
		r.setGreeting("new")
		apply := command(r.alder, "apply", "birch", "--no-wait")
		r.change(apply, func(lab.Fleet) bool { return r.birch.Greeting() == "new" })
	}}.test(t)
}

func TestPromote(t *testing.T) {
	scenario{birchIsLearner, func(r *trial) {
		r.startBoth(r.birch)
		r.change(command(r.alder, "promote", "birch"), birchRunsAs("voter"))
		r.birch.Commit(r.alder)
	}}.test(t)
}

func TestLeaderPromotes(t *testing.T) {
	scenario{birchIsLearner, func(r *trial) {
		r.startBoth(r.alder)
		r.change(command(r.alder, "promote", "birch"), birchHasRole("voter"))
		r.birch.Commit(r.alder)
	}}.test(t)
}

func TestDemote(t *testing.T) {
	scenario{birchIsVoter, func(r *trial) {
		r.startBoth(r.birch)
		lab.Leader(r.alder, r.birch)
		r.change(command(r.alder, "demote", "birch"), birchRunsAs("learner"))
		r.alder.Commit(r.birch)
	}}.test(t)
}

func TestRemove(t *testing.T) {
	scenario{birchIsLearner, func(r *trial) {
		r.startBoth(r.birch)
		r.change(command(r.alder, "remove", "birch", "--yes"), isAlone)
		r.birch.Raises("own-key-revoked")
	}}.test(t)
}

func TestRecover(t *testing.T) {
	t.Parallel()
	run := func(r *trial) {
		before := r.choose(r.birch).Start().Fleet()
		r.change(command(r.birch, "recover", "--yes"), func(f lab.Fleet) bool {
			return f.View.Leads && f.View.Epoch > before.View.Epoch
		})
		if after := r.birch.Fleet(); after.ID != before.ID || after.Setting() != before.Setting() {
			r.t.Errorf("recovery changed the fleet from %+v to %+v", before, after)
		}
	}
	t.Run("learner", scenario{birchIsLearner, run}.test)
	t.Run("voter", scenario{birchIsVoter, run}.test)
}

// Kills also hit code that has no failpoints, such as raft's store.
func TestKilledLeaderKeepsAcknowledgedChanges(t *testing.T) {
	t.Parallel()
	alder := newPair(t).alder.Start()
	alder.Commit()

	for round := range 10 {
		acknowledged := alder.Fleet().Setting()
		time.AfterFunc(time.Duration(round)*17*time.Millisecond, alder.Kill)
		for {
			if _, err := alder.Try("set", fmt.Sprint(lab.Setting, "=", acknowledged%64+1)); err != nil {
				break
			}
			acknowledged = acknowledged%64 + 1
		}
		alder.Wait()

		// The change that was in progress may have been committed too.
		got := alder.Start().AwaitFleet("leads", isAlone).Setting()
		if got != acknowledged && got != acknowledged%64+1 {
			t.Fatalf("the setting is %d, but %d was acknowledged", got, acknowledged)
		}
	}
}
