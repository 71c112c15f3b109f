//go:build linux

package packages

import (
	"strings"
	"testing"
)

func TestPurgeOfTheDebSaysWhetherTheMachineVoted(t *testing.T) {
	for record, voted := range map[string]bool{
		`{"mode": "voter", "established": true}`:     true,
		`{"mode": "solitary", "established": true}`:  true,
		`{"mode": "solitary", "established": false}`: false,
		`{"mode": "learner", "established": true}`:   false,
	} {
		s := newScratch(t)
		s.write("var/lib/pace-node/formation.json", record)
		status, _, output := s.run("deb/postrm", nil, "purge")
		if status != 0 || strings.Contains(output, "was a voter") != voted {
			t.Errorf("%s: status %d, %q", record, status, output)
		}
	}
}
