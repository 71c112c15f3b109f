package rollouts

import (
	"strings"
	"testing"
	"time"

	"pace-node/internal/machine/config"
)

// Setting the helper restarts the node, which empties its list of join requests.
func TestApprovalWaitsForTheRequestAfterARestart(t *testing.T) {
	for _, line := range []string{"approve NAME --key=KEY", "approve --key=KEY", "--enroll-approve=ID@KEY"} {
		t.Run(line, func(t *testing.T) {
			run(t, 1, 1, func(s *site) {
				leader, joiner := s.hosts[0], s.Start()
				s.Soon(joiner.WaitsAt(leader.Machine))
				leader.Stop()
				s.wait(time.Minute) // The joining machine now pauses between its attempts.
				leader.Start()

				words := strings.NewReplacer("NAME", joiner.Name, "ID", joiner.ID(), "KEY", joiner.Key().String())
				s.typeOn(leader, 0, strings.Fields(words.Replace(line))...)
				s.Soon(joiner.Follows(leader.Machine))

				s.typeOn(leader, config.ExitRefused, "approve", "nobody")
			})
		})
	}
}
