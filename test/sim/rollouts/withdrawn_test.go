package rollouts

import (
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
)

// runWithDatabase gives one learner the label role=db, which brings the only push and the password.
func runWithDatabase(t *testing.T, to string, f func(s *safe, db *host)) {
	run(t, 1, 1, func(base *site) {
		s := &safe{site: base, seen: map[*host][]string{}}
		db := s.hosts[1]
		s.assign(db, "db")
		s.set(first, to)
		lacksIt := func(h *host) bool { return h.password() == "-" }
		s.push(change{name: "db", apply: s.read, check: failsIf(lacksIt)}, "role=db")
		s.wantSeen(db, first)
		f(s, db)
	})
}

func TestMachineWithoutAPushDeletesARemovedSecret(t *testing.T) {
	runWithDatabase(t, "all", func(s *safe, db *host) {
		s.assign(db, "spare")
		s.wait(time.Minute)
		s.Equal(len(db.holders(first)), 1) // It still gets the secret.

		s.wantExit(s.pacectl("secret", "remove", "password", "--yes"), 0)
		s.Equal(len(db.holders(first)), 0)
		s.wantRuns("db", 1)

		s.wait(6 * time.Minute) // The old check would fail without the secret.
		s.Equal(s.status(db).Unhealthy, "")
		s.Equal(len(s.leader().Fleet().Conditions), 0)
	})
}

func TestMachineWithoutAPushDeletesTheSecretOfItsOldLabel(t *testing.T) {
	runWithDatabase(t, "role=db", func(s *safe, db *host) {
		s.assign(db, "spare")
		s.wantHolders(db, first)

		s.assign(db, "db")
		s.wantSeen(db, first)
	})
}

func TestMachineWithoutAPushDeletesASecretOnceItIsAvailable(t *testing.T) {
	runWithDatabase(t, "all", func(s *safe, db *host) {
		s.assign(db, "spare")
		s.do(api.Hold, db)
		s.wantExit(s.pacectl("secret", "remove", "password", "--yes"), config.ExitDeferred)
		s.wait(time.Minute)
		s.Equal(len(db.holders(first)), 1)

		db.Stop()
		s.do(api.Release, db)
		s.hosts[0].Restart()
		db.Start()
		s.wantHolders(db, first)
	})
}

func TestSecretIsNotRemovedWhileAMachineMayHaveACopy(t *testing.T) {
	run(t, 1, 2, func(s *site) {
		laptop, held := s.hosts[1], s.hosts[2]
		set := func(status int, to string) { s.wantExit(s.startSecret("long value", "--to="+to), status) }
		remove := func(status int) { s.wantExit(s.pacectl("secret", "remove", "password", "--yes"), status) }
		s.rollOut(v1)
		set(0, "all")
		remove(0) // control

		set(0, "all")
		s.do(api.Hold, held)
		remove(config.ExitDeferred)
		s.do(api.Release, held)

		set(0, "all")
		laptop.Stop()
		s.wait(time.Minute)
		set(0, "all") // A new value takes nothing away.
		set(config.ExitDeferred, held.ID())
	})
}
