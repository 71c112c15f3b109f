package rollouts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/test/sim"
)

// Each answer records the helper's version and the machine's name. If either changes, the machine is outdated.

func TestAnEditOfTheHelperMakesMachinesOutdated_Quick(t *testing.T) {
	withAndWithoutBundle(t, 1, 2, func(s *copiesSite, start func()) {
		alder, birch, cedar := s.hosts[0], s.hosts[1], s.hosts[2]
		s.giveCopies(0, alder)
		start()
		s.wantNoHelperRun(func() {
			s.editScript("port 8080", alder)
			s.wantOutdated(s.hosts...)
		})
		s.wantVerdict(alder, api.Warning, "values-outdated")

		s.ctl("apply", birch.Name)
		s.Equal(storedSetting(birch, "port"), "8080")
		s.Equal(storedSetting(cedar, "port"), "80")
		s.wantNotOutdated(birch)
		s.wantOutdated(alder, cedar)

		s.wantExit(s.follow(s.wantWarning("values-outdated")), 0)
		s.Equal(storedSetting(cedar, "port"), "8080")
		s.Equal(s.helperRuns(alder, birch), 2)
		s.wantQuiet()
	})
}

func TestVersionCoversTheCommandAndItsPrograms(t *testing.T) {
	for name, edit := range map[string]func(s *copiesSite, voter *host, program string){
		"an argument": func(s *copiesSite, voter *host, _ string) {
			s.copies[voter].arguments += " --site=oslo"
			s.giveCopy(voter, s.copies[voter])
		},
		"a named program": func(s *copiesSite, _ *host, program string) { s.WriteFile(program, "\x00build 22") },
		"the script, while the voter is off": func(s *copiesSite, voter *host, _ string) {
			voter.Stop()
			s.editScript("port 8080", voter)
			s.bringBack(voter)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, 1, 1, func(s *copiesSite) {
				alder := s.hosts[0]
				wrapper := s.newCopy(0)
				program := filepath.Join(s.TempDir(), "lookup.exe")
				s.Must(os.WriteFile(program, []byte("\x00build 1"), 0o700))
				wrapper.arguments = `"` + filepath.ToSlash(program) + `"`
				s.giveCopy(alder, wrapper)
				s.wantToken("old", s.hosts...)

				s.giveCopy(alder, wrapper) // Control: a restart changes no version.
				s.wait(noticeTime)
				s.wantQuiet()
				edit(s, alder, program)
				s.wantOutdated(s.hosts...)
			})
		})
	}
}

func TestEditIsNoticedUnderAnotherLeader(t *testing.T) {
	runWithCopies(t, 3, 0, func(s *copiesSite) {
		alder, birch, cedar := s.hosts[0], s.hosts[1], s.hosts[2]
		s.giveCopies(0, alder, birch, cedar)
		s.makeLeader(birch)
		s.editScript("port 8080", alder, birch, cedar)
		s.wantOutdated(s.hosts...)

		alder.Stop()
		s.makeLeader(cedar)
		s.wait(noticeTime)
		s.wantOutdated(birch, cedar)
		s.wantWarning("values-outdated")
	})
}

func TestAnswerJustAfterAnEditIsNotOutdated(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		s.editScript("port 8080", alder)
		s.reapply(birch)

		s.wait(noticeTime)
		s.Equal(storedSetting(birch, "port"), "8080")
		s.wantNotOutdated(birch)
		s.wantOutdated(alder)
	})
}

func TestUndoneEditEndsTheWarning(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		s.editScript("port 8080", alder)
		s.ctl("apply", birch.Name)
		s.wantOutdated(alder)

		s.WriteFile(s.copies[alder].script, "#!/bin/sh\nport 80\n")
		s.wantOutdated(birch)
		s.wantNotOutdated(alder)
		s.wantExit(s.follow(s.wantWarning("values-outdated", birch)), 0)
		s.wantQuiet()
	})
}

func TestAcceptReadsTheHelperAgainAndRunsNothing(t *testing.T) {
	withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
		alder := s.hosts[0]
		s.giveCopies(0, alder)
		start()
		applied := len(s.runsOf(s.web.name))

		s.wantNoHelperRun(func() {
			s.editScript("# a comment", alder)
			s.wantOutdated(s.hosts...)
			s.editScript("# another, which nobody has noticed yet", alder)
			s.ctl("helper", "--accept")
			s.always = func() { s.wantNotOutdated(s.hosts...) }
		})
		s.wantQuiet()
		s.Equal(len(s.runsOf(s.web.name)), applied)
		s.Equal(s.audited("helper-accepted"), 1)

		s.always = func() {}
		s.editScript("port 8080", alder)
		s.wantOutdated(s.hosts...)
	})
}

func TestRenamedMachineIsOutdated(t *testing.T) {
	withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		start()
		s.wantNoHelperRun(func() {
			s.restart(birch, sim.Named("oak"))
			s.until(time.Minute, func() bool { return s.status(birch).Name == "oak" })
			s.wantOutdated(birch)
		})
		s.wantNotOutdated(alder)

		s.wantExit(s.follow(s.wantWarning("values-outdated")), 0)
		s.Equal(storedSetting(birch, "name"), "oak")
		s.wantQuiet()
	})
}

func TestMachineThatWasHeldDuringApplyIsOutdated(t *testing.T) {
	for name, edit := range map[string]func(s *copiesSite, voter *host){
		"new script": func(s *copiesSite, voter *host) { s.editScript("port 8080", voter) },
		"new data":   func(s *copiesSite, voter *host) { s.setToken("new", voter) },
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
				alder, held := s.hosts[0], s.hosts[1]
				s.giveCopies(0, alder)
				start()
				s.ctl("hold", held.Name)
				s.ctl("release", held.Name) // Control: a hold alone outdates nothing.
				s.wantNotOutdated(held)

				s.ctl("hold", held.Name)
				edit(s, alder)
				s.ctl("apply", "--all")
				s.wait(noticeTime)
				s.Equal(s.problemsOf("values-outdated"), "[]")
				s.ctl("release", held.Name)
				s.wantOutdated(held)

				s.wantExit(s.follow(s.wantWarning("values-outdated", held)), 0)
				for _, setting := range []string{"port", "token"} {
					s.Equal(storedSetting(held, setting), storedSetting(alder, setting))
				}
				s.wantQuiet()
			})
		})
	}
}

func TestOutdatedMachineCausesAWarningOnlyWhileItIsOnline(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder, laptop := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		s.switchOff(laptop)
		s.editScript("port 8080", alder)
		s.ctl("apply", alder.Name)
		s.wait(noticeTime)
		s.wantQuiet()

		s.bringBack(laptop)
		s.wantWarning("values-outdated", laptop)
	})
}

func TestRenewalEndsTheWarningOfAnEdit(t *testing.T) {
	runWithCopies(t, 1, 0, func(s *copiesSite) {
		alder := s.hosts[0]
		s.giveCopies(shortLife, alder)
		s.editScript("port 8080", alder)
		s.wantOutdated(alder)

		s.wantRenewal(alder)
		s.Equal(storedSetting(alder, "port"), "8080")
		s.wantQuiet()
	})
}

func TestStatusWarnsOfAMachineWhoseRowHasVanished(t *testing.T) {
	withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(0, alder)
		start()
		s.setToken("", alder)
		s.wantExit(s.pacectl("apply", birch.Name), config.ExitDeferred)
		s.wait(4 * time.Minute)
		s.wantQuiet()

		s.wait(2 * time.Minute)
		problem := s.wantWarning("helper-deferring", birch)
		s.Contains(problem.Detail, "not in the inventory")
		s.Equal(storedSetting(birch, "token"), "old")

		s.setToken("new", alder)
		s.wantExit(s.follow(problem), 0)
		s.Equal(storedSetting(birch, "token"), "new")
		s.wantQuiet()
	})
}

func TestMachineIsOutdatedIfNoHelperCouldAnswerItsApply(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, web := s.hosts[0], s.hosts[3]
		s.giveCopies(0, alder)
		s.rollOut(v1)
		s.setToken("new", alder)
		s.lose(alder)
		s.wait(time.Minute)
		s.wantExit(s.pacectl("apply", web.Name), 1)

		s.bringBack(alder)
		s.wantOutdated(web)
		s.ctl("apply", web.Name)
		s.wantToken("new", web)
		s.wantQuiet()
	})
}

func TestSelectorSeesAnEditAtOnce(t *testing.T) {
	onEitherVoter(t, 1, func(s *copiesSite, voter *host) {
		cedar, web := s.hosts[2], s.hosts[3]
		s.wantNoHelperRun(func() { s.ctl("apply", "outdated") })
		s.ctl("apply", "failed", "unhealthy", "--json")
		s.wantExit(s.pacectl("apply", "outdated", "role=typo"), 4)

		s.editScript("port 81", voter)
		s.Contains(s.typeOn(cedar, 0, "machines", "outdated"), web.Name)
		s.ctl("apply", cedar.Name)

		s.editScript("port 82", voter) // Only cedar was not outdated before.
		s.typeOn(cedar, 0, "apply", "outdated")
		for _, h := range s.hosts {
			s.Equal(storedSetting(h, "port"), "82")
		}

		s.Must(os.Remove(s.copies[voter].script))
		s.wantExit(s.pacectl("apply", "outdated"), 1)
		s.ctl("apply", "unhealthy")
	})
}

func TestStoppedCommandNamesTheMachinesWithNewValues(t *testing.T) {
	for _, command := range [][]string{{"apply", "--all"}, {"label", "--all", "rack=7", "--yes"}} {
		runWithCopies(t, 1, 3, func(s *copiesSite) {
			s.giveCopy(s.hosts[0], s.newCopy(0), oneWorker)
			s.wantToken("old", s.hosts...)
			s.rollOut(change{name: "shop", apply: func(h *host) error {
				if storedSetting(h, "token") == "bad" {
					return errors.New("exit status 1")
				}
				return nil
			}})

			if command[0] == "label" { // The canary then fails before the other machines have their answers.
				command = append(command, "--key="+s.key.File)
				s.alter(func(c *helperCopy) { c.takes = 8 * time.Second }, s.hosts[0])
			}
			offline := s.hosts[3]
			offline.Stop()
			s.setToken("bad", s.hosts[0])
			output := s.wantExit(s.pacectl(command...), 1)
			s.wantToken("bad", s.hosts[:3]...)
			s.Equal(strings.Contains(output, "not touched"), false)
			_, stored, _ := strings.Cut(output, "are stored")
			stored, _, _ = strings.Cut(stored, "\n")
			s.Contains(stored, s.hosts[0].Name, s.hosts[1].Name, s.hosts[2].Name)
			s.Equal(strings.Contains(stored, offline.Name), false)
		})
	}
}
