//go:build unix

package attacks

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

// tracedHelper writes a valid helper. ran reports whether it has run since the last call.
func tracedHelper(s *sim.Sim) (helper string, ran sim.Check) {
	helper = s.Script("#!/bin/sh\n" + `: >"$0.ran"; echo '{"configuration":{"a":"b"}}'`)
	return helper, func() bool { return os.Remove(helper+".ran") == nil }
}

func TestLeaderCannotSetAHelper(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		helper, ran := tracedHelper(s)
		leader := s.Founder()
		victim := leader.AddVoter()
		profile := fmt.Sprintf(`{"provision-helper":%q}`, helper)
		s.Refused(leader.Do(api.Set.With(api.SetRequest{Name: "provision.profile", Value: profile})))

		// A hostile leader skips that check and writes to the log.
		leader.Propose(s.Context(), fleet.Command{Payload: fleet.Set{Name: "provision.profile", Value: profile}})
		leader.Propose(s.Context(), fleet.Command{Payload: fleet.Set{Name: fleet.SettingPerSource, Value: "9"}})
		leader.HandOver(victim)
		s.During(70*time.Second, sim.Not(ran))
		s.Equal(victim.Written(), 9)
		s.Equal(bytes.Contains(victim.View().Snapshot(), []byte(helper)), false)

		s.Must(victim.Demote(leader))
		s.Soon(leader.Follows(victim))
		victim.Restart(sim.Helper(helper)) // control
		s.Soon(ran)
	})
}

func TestLeaderCannotReplaceTheProgram(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		answer := s.TempFile(`{"configuration":{"a":"b"}}`)
		leader, victim := s.Pair(sim.Helper("cat " + answer))
		s.Soon(victim.ProvisionedBy(leader))
		before := victim.Manifest()

		s.WriteFile(answer, `{"configuration":{"a":"c"},"upgrade":"999.0"}`)
		s.Must(leader.Do(api.Reapply.With(api.ApplyRequest{ID: victim.ID()})))
		s.Within(2*time.Minute, func() bool { return strings.Contains(leader.QueueEntry(victim).LastError, "upgrade") })
		s.Equal(victim.Manifest(), before)
	})
}

// On macOS and Windows the trusted keys are in the state directory, next to the files that a leader writes.
func TestLeaderCannotPlantATrustedKey_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		leader, victim := s.Pair()
		home, key := trust.Locate(victim.Dir), bundletest.NewKey(s.T).Public
		helper, ran := tracedHelper(s)
		stores := func(name, mode string) bool {
			return nil == sim.SendStep(leader, victim, api.OrderConfigure, wire.ConfigureBody{
				Configuration: map[string]string{"provision-helper": helper},
				Files:         map[string]wire.WorkFile{name: {Text: key.String(), Mode: mode}},
			})
		}
		s.Equal(stores("../../../trusted-keys", "0755"), false)
		s.Equal(stores(`..\..\..\trusted-keys`, "0755"), false)
		s.Equal(stores(home.KeysFile, "0755"), false)
		s.Equal(stores("x", "4755"), false)
		s.Equal(stores("x", "0777"), false)
		s.Equal(stores("trusted-keys", "0755"), true)

		trusts := func() bool {
			keys, err := home.Keys()
			return err == nil && len(keys) > 0
		}
		victim.Restart()
		s.During(10*time.Second, sim.Not(trusts), sim.Not(ran))
		s.Must(home.Trust(s.Context(), key)) // control
		s.Now(trusts)
	})
}
