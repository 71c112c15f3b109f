package rollouts

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/cli"
	"pace-node/internal/machine/config"
)

// poolQuestion is in the question about a secret beyond a machine's pool.
const poolQuestion = "Whoever has the pool's invite"

// setSecret runs "pacectl secret set" without a terminal, and returns its output.
func (s *poolSite) setSecret(status int, name string, flags ...string) string {
	s.Helper()
	args := slices.Concat([]string{"secret", "set", name}, s.keyFlag(), flags)
	return s.wantExit(s.startCommand(s.leader(), cli.Env{Stdin: strings.NewReader(first)}, args...), status)
}

// relabel runs "pacectl label" without a terminal, and returns its output.
func (s *poolSite) relabel(status int, args ...string) string {
	s.Helper()
	return s.wantExit(s.pacectl(slices.Concat([]string{"label"}, s.keyFlag(), args)...), status)
}

func (s *poolSite) wantPoolQuestions(output string, count int) {
	s.Helper()
	if got := strings.Count(output, poolQuestion); got != count {
		s.Errorf("there are %d questions about the pool, want %d:\n%s", got, count, output)
	}
}

// granted returns the secrets that a new invite for the pool role=ROLE names.
func (s *poolSite) granted(role string) string {
	request := api.InviteRequest{Seconds: 60, Uses: 1, Labels: map[string]string{"role": role}, Pool: true}
	created, err := api.CreateInvite.Call(s.Context(), s.leader().API().AsAdmin, request)
	s.Must(err)
	return strings.Join(created.Secrets, " ")
}

func TestLabelsAskForASecretBeyondThePool(t *testing.T) {
	runWithPool(t, 2, func(s *poolSite) {
		h, outsider := s.renders[0], s.add()
		s.setSecret(0, "licence", "--to=role=render")
		s.setSecret(0, "backup", "--to=backup=daily", "--to=backup=hourly")

		s.relabel(0, h.Name, "tls-name=render1.example.com")
		s.relabel(0, outsider.Name, "backup=daily")
		s.wantPoolQuestions(s.relabel(config.ExitUsage, "role=render", "backup=daily"), 1)
		s.Equal(s.status(h).Labels["backup"], "")
		s.wantPoolQuestions(s.relabel(0, h.Name, "backup=hourly", "--yes"), 1)
		s.relabel(0, h.Name, "backup=daily") // It has that secret already.

		// Without --yes, inventory always asks. Only its reasons differ.
		for machine, questions := range map[*host]int{outsider: 0, h: 0, s.renders[1]: 1} {
			c := s.pacectl(s.inventoryArguments("name,labels.backup " + machine.Name + ",hourly")...)
			s.wantPoolQuestions(s.wantExit(c, config.ExitUsage), questions)
		}
		s.Equal(s.status(s.renders[1]).Labels["backup"], "")

		s.dropKey()
		s.wantPoolQuestions(s.relabel(config.ExitUsage, s.renders[1].Name, "backup=daily"), 1)
	})
}

func TestSecretSetAsksForASecretBeyondThePool(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		h, outsider := s.renders[0], s.add()
		s.relabel(0, h.Name, "rack=7")
		s.setSecret(0, "common", "--all")
		s.setSecret(0, "licence", "--to=role=render")
		s.setSecret(0, "other", "--to="+outsider.ID())

		s.wantPoolQuestions(s.setSecret(config.ExitUsage, "own", "--to=rack=7"), 1)
		s.wantPoolQuestions(s.setSecret(config.ExitUsage, "own", "--to="+h.ID()), 1)
		// h has this secret, but only as one of its pool.
		s.wantPoolQuestions(s.setSecret(config.ExitUsage, "licence", "--to=rack=7"), 1)
		s.Equal(s.granted("render"), "common licence")

		s.wantPoolQuestions(s.setSecret(0, "own", "--to="+h.ID(), "--yes"), 1)
		s.setSecret(0, "own")
		s.setSecret(0, "own", "--to="+h.ID())
		s.setSecret(0, "own", "--to="+h.ID(), "--to="+outsider.ID())
		s.Equal(s.granted("render"), "common licence own")

		// The id returns with the name, so the invite still grants the secret.
		s.Allow(conditions.OwnKeyRevoked.ID)
		s.Contains(s.wantExit(s.pacectl("remove", h.Name, "--yes"), 0), "secret own still names")
		output := s.wantExit(s.pacectl("remove", outsider.Name, "--yes"), 0)
		s.Equal(strings.Contains(output, "still names"), false)
		s.Equal(s.granted("render"), "common licence own")
		s.Equal(s.granted("build"), "common")
	})
}

func TestReplaceAsksForASecretBeyondThePool(t *testing.T) {
	runWithPool(t, 0, func(s *poolSite) {
		old := s.addInvited("database", "db")
		s.setSecret(0, "password", "--to=role=db")
		s.switchOff(old)
		outsider, h := s.add(), s.boot(joinWith(s.invite.Encode()))
		s.Soon(h.Follows(s.leader().Machine))

		s.wantPoolQuestions(s.wantExit(s.pacectl("replace", old.ID(), h.ID()), config.ExitUsage), 1)
		s.wantPoolQuestions(s.wantExit(s.pacectl("replace", old.ID(), outsider.ID()), config.ExitUsage), 0)
	})
}

// A learner does not know which machines are in a pool, but the pool's next invite can take their entries.
func TestRecoveredLearnerAsksForASecretBeyondThePool(t *testing.T) {
	runWithPool(t, 1, func(s *poolSite) {
		h, learner := s.renders[0], s.add()
		s.leader().Stop()
		s.wait(time.Minute)
		s.Must(learner.Recover())
		s.Soon(learner.Leads)
		s.Must(learner.Resume())

		learner.PoolInvite("render")
		s.wantPoolQuestions(s.setSecret(config.ExitUsage, "own", "--to="+h.ID()), 1)
		s.setSecret(0, "other", "--to="+learner.ID())
	})
}
