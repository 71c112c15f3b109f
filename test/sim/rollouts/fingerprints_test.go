package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/config"
	"pace-node/test/bundletest"
)

func TestLimitedKeyCanTestNoGuessOfAnotherSecret(t *testing.T) {
	runWithPipeline(t, func(s *pipeline) {
		fleetID := s.voter.FleetID()
		for name, to := range map[string]string{"own": staging, "other": production} {
			secret := s.key.Secret(t, fleetID, name, time.Now().Unix(), "value-of-"+name, to)
			s.Must(s.voter.Do(api.SetSecret.With(api.SecretRequest{Signed: secret})))
		}

		files := s.files(v2)
		files["own.txt"] = "value-of-own"
		files["guess.txt"] = "value-of-other"
		args := []string{bundletest.Folder(t, files), "--soak=0", "--only=" + staging}

		for _, isLimitedLogin := range []bool{true, false} {
			job := s.job("push", args...)
			job.limited = isLimitedLogin
			output := s.wantExit(job, config.ExitUsage)
			s.Contains(output, "own.txt")
			s.Equal(strings.Contains(output, "guess.txt"), false)
		}
		withFullKey := s.pacectl(append([]string{"push", "--key=" + s.key.File}, args...)...)
		s.Contains(s.wantExit(withFullKey, config.ExitUsage), "guess.txt") // control

		// The login alone gets nothing, whichever key it names.
		count := func(named bundletest.Key, proof string) int {
			request := api.FingerprintRequest{Signer: named.Public.Fingerprint(), Proof: proof}
			answer, _ := api.GetFingerprints.Call(s.Context(), s.voter.limitedLogin, request)
			return len(answer.Fingerprints.Secrets)
		}
		prove := func(key bundletest.Key, fleetID string, age time.Duration) string {
			proof, err := signed.KeyProof{Fleet: fleetID, Challenge: time.Now().Add(-age).Unix()}.Sign(key.Signer)
			s.Must(err)
			return proof
		}
		own := bundletest.NewKey(t)
		s.Equal(count(s.ci, prove(s.ci, fleetID, 0)), 1) // control
		s.Equal(count(s.ci, ""), 0)
		s.Equal(count(s.key, ""), 0)
		s.Equal(count(own, prove(own, fleetID, 0)), 0)
		s.Equal(count(s.ci, prove(own, fleetID, 0)), 0)
		s.Equal(count(s.ci, prove(s.ci, "another", 0)), 0)
		s.Equal(count(s.ci, prove(s.ci, fleetID, time.Hour)), 0)
	})
}
