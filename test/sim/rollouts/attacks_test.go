package rollouts

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor"
	"pace-node/internal/fleet"
	"pace-node/internal/rollout"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/signed"
	"pace-node/internal/statedir"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// force acts as a hacked leader: it serves any file, and orders the victim to apply it. It returns the refusal.
func (s *site) force(victim *host, file []byte) string {
	s.WriteFile(s.leader().Path(statedir.RolloutDir+"/"+rollout.Identify(file).Digest), string(file))
	request := api.AttemptRequest{Bundle: rollout.Identify(file), Attempt: fmt.Sprint(rand.Int())}
	progress, err := sim.SendOrder(s.leader().Machine, victim.Machine, api.OrderApply, request)
	s.Must(err)
	return progress.Error
}

func TestLeaderCannotForceABundleOnAnUnwillingMachine(t *testing.T) {
	run(t, 1, 0, func(s *site) {
		untrusting := s.enroll(s.boot())
		never := s.add(sim.ProvisionMode("never"))
		file := s.push(v1)
		s.wantState(plan.Blocked, untrusting)
		s.wantState(plan.Held, never)
		for _, h := range []*host{untrusting, never} {
			if s.force(h, file) == "" || h.storedBundles() > 0 {
				s.Errorf("%s took the bundle", h.Name)
			}
		}
		s.wantRuns("v1", 1)
		s.wantState(plan.UpToDate, s.trust(untrusting)) // control
	})
}

func TestLeaderCannotForgeABundle(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		victim := s.hosts[1]
		evil := change{name: "evil"}
		older := s.sign(evil)
		s.Equal(s.force(victim, s.sign(v1)), "") // control
		s.wantRuns("v1", 1)

		whole := s.sign(evil)
		changed := slices.Clone(whole)
		changed[len(changed)-20] ^= 1
		for want, files := range map[error][][]byte{
			executor.ErrUntrusted: {s.signAs(bundletest.NewKey(t), victim.FleetID(), s.files(evil))},
			executor.ErrFleet:     {s.signAs(s.key, strings.Repeat("0", 32), s.files(evil))},
			executor.ErrOlder:     {older},
			signed.ErrDamaged:     {changed, whole[:len(whole)-1], []byte("#!/bin/sh\nevil")},
		} {
			for _, file := range files {
				s.Contains(s.force(victim, file), want.Error())
			}
		}
		s.wantRuns("evil", 0)
	})
}

func TestLearnersOnlyReadBundlesAndStrangersGetNothing(t *testing.T) {
	run(t, 1, 1, func(s *site) {
		leader := s.hosts[0]
		learner := s.hosts[1]
		learner.Stop()
		part := func(b fleet.Bundle) []byte { return sim.JSON(map[string]any{"bundle": b}) }
		pushed := part(rollout.Identify(s.push(v1)))
		next := s.sign(v2)
		push := api.Push.With(api.PushRequest{Bundle: rollout.Identify(next)})
		key := fleet.Bundle{Digest: "../" + statedir.KeyFile, Size: int64(len(learner.Disk()[statedir.KeyFile]))}

		member := leader.Connect(learner.PrivateKey(), learner.Addr)
		s.Must(member.Call(wire.VerbBundlePart, pushed))
		s.Refused(member.Call(wire.VerbBundlePart, part(key)))
		s.Refused(member.Call(push.Verb, push.Payload))

		for i, verb := range []wire.Verb{wire.VerbBundlePart, wire.VerbOrder, push.Verb} {
			s.Equal(s.Refused(leader.Connect(sim.Key(i), sim.Addr(100)).Call(verb, pushed)), wire.CodeNotMember)
		}
		s.Must(s.upload(next)) // control
	})
}

// impersonate replaces a learner with a program that answers the leader's orders.
func (s *site) impersonate(h *host, answer func(ctx context.Context, order string) string) {
	h.Stop()
	serve := func(ctx context.Context, _ *transport.Session, stream net.Conn) {
		if request, payload, _ := netsim.ReadRequest(stream); request.Verb == wire.VerbOrder {
			netsim.WriteReply(stream, wire.StatusOK, []byte(answer(ctx, string(payload))))
		}
	}
	hub := transport.NewHub(transport.HubConfig{Key: h.PrivateKey(), Dialer: s.TCP.Dialer(h.Addr), Serve: serve})
	s.Cleanup(hub.Close)
	_, err := hub.Dial(s.Context(), s.leader().Endpoint(), nil)
	s.Must(err)
	s.wait(time.Second)
}

const willing = `{"can_reboot":true}`

func TestLearnerThatAnswersWithJunkIsNamedAndSkipped(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		var probes atomic.Int32
		s.impersonate(s.hosts[1], func(_ context.Context, order string) string {
			if strings.Contains(order, "probe") && probes.Add(1)%2 == 0 {
				return "junk"
			}
			return willing
		})

		s.push(v1)
		s.wantProgress(plan.Done)
		s.wait(5 * time.Minute)
		s.wantRuns("v1", 2)
		s.Equal(s.status(s.hosts[1]).Configuration, plan.Blocked)
		s.Equal(probes.Load() < 30, true)
	})
}

func TestEndlessDownloadDelaysNobodyElse(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		s.impersonate(s.hosts[1], func(ctx context.Context, order string) string {
			if strings.Contains(order, "prepare") {
				<-ctx.Done()
			}
			return willing
		})

		s.push(v1)
		s.wait(time.Minute)
		s.Equal(len(s.runsOf("v1")), 2)
		s.Contains(s.leader().Fleet().Rollout.Why, s.hosts[1].Name)
		s.wantProgress(plan.Done)
	})
}
