package rollouts

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/node"
	"pace-node/internal/provision/queue"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/bundle"
	"pace-node/internal/statedir"
	"pace-node/internal/wire"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

func order(file []byte) []byte {
	return sim.JSON(map[string]any{"op": "apply", "bundle": rollout.Identify(file), "turn": fmt.Sprint(rand.Int())})
}

// force acts as a hacked leader: it serves any file, and orders the victim to apply it. It returns the failure.
func (s *site) force(victim *sim.Machine, file []byte) string {
	s.WriteFile(s.leader().Path(statedir.RolloutDir+"/"+rollout.Identify(file).Digest), string(file))
	reply, err := sim.Decode[struct{ Error string }](
		victim.API().Bundle(s.Context(), s.leader().Peer(), wire.VerbBundleOrder, order(file)))
	if err != nil {
		return err.Error()
	}
	return reply.Error
}

func TestLeaderCannotForceABundleOnAnUnwillingMachine(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		untrusting, never := s.add(), s.trust(s.add(sim.ProvisionMode("never")))
		file := s.push("v1", "")
		for _, m := range []*sim.Machine{untrusting, never} {
			s.wantState(queue.Held, m)
			if s.force(m, file) == "" || storedBundles(m) > 0 {
				s.Errorf("%s took the bundle", m.Name)
			}
		}
		s.wantRuns("v1", 1)
		s.wantState(queue.UpToDate, s.trust(untrusting)) // control
	})
}

func TestLeaderCannotForgeABundle(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		victim, older := s.Machines[1], s.sign("evil")
		s.Equal(s.force(victim, s.sign("honest")), "") // control
		s.wantRuns("honest", 1)

		whole := s.sign("evil")
		changed := slices.Clone(whole)
		changed[len(changed)-20] ^= 1
		for want, files := range map[error][][]byte{
			bundle.ErrUntrusted: {s.signAs(bundletest.NewKey(t), victim.FleetID(), "evil", 0)},
			bundle.ErrFleet:     {s.signAs(s.key, strings.Repeat("0", 32), "evil", 0)},
			bundle.ErrOlder:     {older},
			bundle.ErrDamaged:   {changed, whole[:len(whole)-1], []byte("#!/bin/sh\nevil")},
		} {
			for _, file := range files {
				s.Contains(s.force(victim, file), want.Error())
			}
		}
		s.wantRuns("evil", 0)
	})
}

func TestLabelsAffectOnlyTheirOwnMachine(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		liar := s.trust(s.add(func(c *node.Config) { c.Settings.Labels = map[string]string{"role": "db"} }))
		s.push("v1", "")
		for _, r := range s.wantRuns("v1", 3) {
			s.Equal(slices.Contains(r.env, "PACE_LABEL_role=db"), r.machine == liar.Name)
		}
	})
}

func TestLearnersOnlyReadBundlesAndStrangersGetNothing(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader, learner := s.Machines[0], s.Machines[1]
		learner.Stop()
		part := func(b fleet.Bundle) []byte { return sim.JSON(map[string]any{"bundle": b}) }
		pushed, next := part(rollout.Identify(s.push("v1", ""))), s.sign("v2")
		key := fleet.Bundle{Digest: "../" + statedir.KeyFile, Size: int64(len(learner.Disk()[statedir.KeyFile]))}

		member := leader.Connect(learner.PrivateKey(), learner.Addr)
		s.Must(member.Call(wire.VerbBundlePart, pushed))
		s.Refused(member.Call(wire.VerbBundlePart, part(key)))
		s.Refused(member.Call(wire.VerbPush, sim.JSON(rollout.PushRequests(next, "")[0])))
		s.Refused(member.Call(wire.VerbBundleOrder, order(next)))

		for i, verb := range []wire.Verb{wire.VerbBundlePart, wire.VerbBundleOrder, wire.VerbPush} {
			s.Equal(s.Refused(leader.Connect(sim.Key(i), sim.Addr(100)).Call(verb, pushed)), wire.CodeNotMember)
		}
		s.upload(next, "") // control
	})
}

func TestHangingLearnerStallsTheRolloutUntilItIsHeld(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		hanging := s.trust(s.leader().AddLearner(func(c *node.Config) {
			c.Bundles.Exec = func(ctx context.Context, _ string, _ []string, _ io.Writer) error {
				<-ctx.Done()
				return ctx.Err()
			}
		}))
		s.push("v1", "")
		s.wantState(queue.Applying, hanging)
		s.wantRuns("v1", 0)

		s.Must(s.leader().Queue("hold", hanging.ID()))
		s.wantState(queue.Held, hanging) // pacectl push waits while any machine is applying.
		s.wantRuns("v1", 1)
	})
}
