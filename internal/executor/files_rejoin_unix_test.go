//go:build unix

package executor_test

import (
	"os"
	"testing"

	"pace-node/internal/format/terms"
)

const (
	databaseEntry  = "from: one, to: /etc/db, only: role=db"
	databaseStayed = terms.UnlistedDrift + "/etc/db"
)

// newDatabase returns a server whose invite has given it role=db, and which has replaced a file for that role.
func newDatabase(t *testing.T) *server {
	s := newServer(t)
	s.create("/etc/db", "original", os.Geteuid(), 0o644)
	s.rejoin(map[string]string{"role": "db"})
	s.places(databaseEntry)
	return s
}

func (s *server) rejoin(invited map[string]string) {
	check(s.t, s.home.ClearLabels())
	check(s.t, s.home.ExpectLabels(fleet, invited))
}

// signRole gives the next attempt a signed change of the label role. "" removes it.
func (s *server) signRole(role string) {
	word := "role=" + role
	if role == "" {
		word = "role-"
	}
	s.serial++
	s.request.LabelChanges = []string{s.key.Labels(s.t, change(s.serial, birch.Machine, word))}
}

func TestFilesStayIfAMachineJoinsAgainWithoutItsLabels(t *testing.T) {
	for name, rejoin := range map[string]func(*server){
		"plain invite": func(s *server) { s.rejoin(nil) },
		"other labels": func(s *server) { s.rejoin(map[string]string{"role": "web"}) },
		"signed label": func(s *server) { s.rejoin(nil); s.signRole("web") },
		"failed first": func(s *server) { s.rejoin(nil); s.reverts(s.serial, databaseEntry) },
		"reset": func(s *server) {
			check(s.t, s.home.ForgetLabels())
			check(s.t, s.home.ForgetIdentity())
			s.request.Machine = "0123456789abcdef"
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newDatabase(t)
			rejoin(s)
			for range 2 {
				s.places(databaseEntry)
				s.has("/etc/db", "one")
				s.hasDrift(databaseStayed)
			}
		})
	}
}

func TestOperatorStillTakesFilesBackAfterAMachineHasJoinedAgain(t *testing.T) {
	s := newDatabase(t)
	s.rejoin(nil)
	s.places(databaseEntry)

	good := s.serial
	s.signRole("db")
	s.reverts(good, "from: two, to: /etc/db, only: role=db")
	s.has("/etc/db", "one")
	s.places(databaseEntry)
	s.hasDrift("")

	s.signRole("")
	s.places(databaseEntry)
	s.has("/etc/db", "original")
	s.hasDrift("")
}

func TestMachineThatJoinsAgainWithItsLabelsLosesADroppedFile(t *testing.T) {
	s := newDatabase(t)
	s.rejoin(map[string]string{"role": "db"})
	s.places()
	s.has("/etc/db", "original")
}
