//go:build !windows

package node

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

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
