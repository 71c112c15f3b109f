//go:build !windows

package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/internal/agent"
	"pace-node/internal/bundle"
	"pace-node/internal/bundle/bundletest"
	"pace-node/internal/fleet"
	"pace-node/internal/wire"
)

// strangerAndVictim lets an unpinned machine join a stranger's fleet. The stranger's configuration must arrive.
func (s *sim) strangerAndVictim(ofStranger tweak, ofVictim ...tweak) (stranger, victim *Node) {
	s.t.Helper()
	stranger = s.boot(0, ofStranger)
	time.Sleep(2 * time.Second)
	victim = s.boot(1, ofVictim...)
	s.joined(stranger, victim)
	s.want(time.Minute, "the stranger's configuration arrives", func() bool {
		return provisioned(victim, stranger) && manifestOf(s.t, victim) == stranger.View().Cluster()
	})
	return stranger, victim
}

// sendStep sends a step with a valid lease, bypassing the leader's own checks.
func (s *sim) sendStep(leader, to *Node, step string, body any) (answer wire.WorkAnswer) {
	s.t.Helper()
	raw, err := json.Marshal(body)
	s.must(err)
	lease, err := leader.lease(to.id, step, raw)
	s.must(err)
	request := wire.WorkRequest{Step: step, Lease: lease, Body: raw}
	s.must(leader.callMember(s.t.Context(), to.id, wire.VerbWork, request, &answer))
	return answer
}

// tracedScript writes a valid helper. ran reports whether it ran since the last call.
func (s *sim) tracedScript() (path string, ran func() bool) {
	path = filepath.Join(s.t.TempDir(), "script")
	text := "#!/bin/sh\n: >'" + path + ".ran'\n" + `echo '{"configuration":{"a":"b"}}'`
	s.must(os.WriteFile(path, []byte(text), 0o700))
	return path, func() bool { return os.Remove(path+".ran") == nil }
}

func TestSimStrangerCannotSetHelper(t *testing.T) {
	for name, ownHelper := range map[string]bool{"default machine": false, "control with its own helper": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 481, func(t *testing.T, s *sim) {
				helper, ran := s.tracedScript()
				stranger, victim := s.strangerAndVictim(provisioning, func(c *Config) {
					if ownHelper {
						c.Settings.Provision.Helper = helper
					}
				})
				s.promote(stranger, victim)
				ran() // Ignore runs from before the machine joined.

				profile := fmt.Sprintf(`{"provision-helper":%q}`, helper)
				set := wire.ClusterRequest{Op: "set", Name: "provision.profile", Value: profile}
				if s.cluster(stranger, set) == nil {
					t.Error("the leader accepted the setting")
				}
				// A hostile leader skips that check and writes to the log. A valid setting must arrive that way.
				_, _ = stranger.propose(t.Context(), fleet.Set(set.Name, profile, stranger.id, 1))
				_, err := stranger.propose(t.Context(), fleet.Set(fleet.SettingPerSource, "9", stranger.id, 1))
				s.must(err)
				s.want(time.Minute, "the valid setting arrives", func() bool {
					return victim.View().Number(fleet.SettingPerSource) == 9
				})
				if victim.View().SettingSet(set.Name) {
					t.Error("the victim stored the setting")
				}

				// The stranger stops offering to provision. Otherwise the victim hands leadership back.
				s.halt(0)
				stranger = s.boot(0, func(*Config) {})
				if s.led(stranger, victim) != victim {
					s.must(s.asked(stranger, wire.ClusterRequest{Op: "transfer", ID: victim.id}))
				}
				s.want(time.Minute, "the victim leads", victim.isLeader)
				time.Sleep(5 * time.Second)
				// A paused queue may refuse the request.
				_, _ = victim.Queue(t.Context(), local, wire.QueueRequest{Op: "reprovision", ID: stranger.id})
				time.Sleep(2 * time.Minute)
				if got := ran(); got != ownHelper {
					t.Errorf("helper ran: %v, want %v", got, ownHelper)
				}
			})
		})
	}
}

func TestSimStrangerCannotReplaceProgram(t *testing.T) {
	simulate(t, 482, func(t *testing.T, s *sim) {
		answer := filepath.Join(s.dir, "answer.json")
		s.must(os.WriteFile(answer, []byte(`{"configuration":{"a":"b"}}`), 0o600))
		stranger, victim := s.strangerAndVictim(func(c *Config) { c.Settings.Provision.Helper = "cat " + answer })
		digest := victim.target.Digest()

		got := s.sendStep(stranger, victim, "upgrade", map[string]string{"version": "999999.0",
			"repository": s.dir, "key": "RWQf6LRCGA9i53mlYecO4IzT51TGPpvWucNSCh1CBM0QTaLn73Y7GFO3"})
		if got.OK || victim.target.Refusals()[agent.ReasonUnknownStep] != 1 {
			t.Errorf("the victim knows the upgrade step: %+v", got)
		}
		if got := s.sendStep(stranger, victim, wire.StepRestart, wire.RestartBody{Digest: digest}); !got.OK {
			t.Errorf("control: a valid step failed: %+v", got)
		}

		s.must(os.WriteFile(answer, []byte(`{"configuration":{"a":"c"},"upgrade":"999999.0"}`), 0o600))
		_, err := stranger.Queue(t.Context(), local, wire.QueueRequest{Op: "reprovision", ID: victim.id})
		s.must(err)
		s.want(2*time.Minute, "the queue shows that no bundle can upgrade", func() bool {
			_, entries := s.queueOf(stranger)
			return strings.Contains(entries[victim.id].LastError, "upgrade")
		})
		if victim.target.Digest() != digest {
			t.Error("the invalid answer was applied")
		}
	})
}

// On macOS and Windows the trusted keys are in the state directory, next to the files that a leader writes.
func TestSimStrangerCannotPlantKey(t *testing.T) {
	simulate(t, 483, func(t *testing.T, s *sim) {
		home, key := bundle.Locate(s.dirOf(1)), bundletest.NewKey(t).Public
		stranger, victim := s.strangerAndVictim(provisioning)
		script, ran := s.tracedScript()
		trusted := func() bool {
			keys, err := home.Keys()
			s.must(err)
			return len(keys) > 0
		}
		restart := func() {
			got := s.sendStep(stranger, victim, wire.StepRestart, wire.RestartBody{Digest: victim.target.Digest()})
			if !got.OK {
				t.Fatalf("restart failed: %+v", got)
			}
		}
		for _, c := range []struct {
			path, mode string
			stored     bool
		}{
			{"../../../trusted-keys", "0755", false},
			{`..\..\..\trusted-keys`, "0755", false},
			{home.KeysFile, "0755", false},
			{"x", "4755", false},
			{"x", "0777", false},
			{"trusted-keys", "0755", true},
		} {
			got := s.sendStep(stranger, victim, wire.StepConfigure, wire.ConfigureBody{
				Cluster: stranger.View().Cluster(), Configuration: map[string]string{"provision-helper": script},
				Files: map[string]wire.WorkFile{c.path: {Text: key.String(), Mode: c.mode}}})
			if got.OK != c.stored {
				t.Errorf("%s with mode %s: %+v", c.path, c.mode, got)
			}
			if restart(); ran() || trusted() {
				t.Errorf("%s: the helper ran or the key is trusted", c.path)
			}
		}
		s.must(home.Trust(t.Context(), key))
		if !trusted() {
			t.Error("control: the administrator's key is not trusted")
		}
	})
}

func TestSimLeaderCannotOverrideModeNever(t *testing.T) {
	for mode, allowed := range map[string]bool{"never": false, "auto": true} {
		t.Run(mode, func(t *testing.T) {
			simulate(t, 484, func(t *testing.T, s *sim) {
				leader := s.boot(0)
				time.Sleep(2 * time.Second)
				victim := s.boot(1, func(c *Config) { c.Settings.Provision.Mode = mode })
				s.joined(leader, victim)
				got := s.sendStep(leader, victim, wire.StepConfigure, wire.ConfigureBody{
					Cluster: leader.View().Cluster(), Configuration: map[string]string{"a": "b"}})
				if got.OK != allowed {
					t.Errorf("configure: %+v, want OK = %v", got, allowed)
				}
			})
		})
	}
}
