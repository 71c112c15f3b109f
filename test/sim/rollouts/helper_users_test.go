package rollouts

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/node"
	"pace-node/internal/provision/helper"
	"pace-node/test/sim"
)

// These tests have ordinary ways to use a helper. None of them may cause a false warning or an extra run.

// Ansible sets the helper before the machines have formed a fleet, so each has first run its own queue.
func TestEqualCopiesNeedACommandOnlyAfterAnEdit(t *testing.T) {
	sim.Run(t, func(base *sim.Sim) {
		s := newCopiesSite(newEmptySite(base))
		for i := range 3 {
			own := s.newCopy(shortLife)
			h := s.trust(s.boot(s.withCopy(own)))
			s.copies[h] = own
			s.wait(2 * time.Second)
			if i > 0 {
				s.leader().MakeVoter(s.enroll(h).Machine)
			}
		}
		voters := s.hosts[:3]
		alder, web := voters[0], s.add()
		for _, h := range s.hosts {
			s.until(2*time.Minute, h.ProvisionedBy(alder.Machine))
		}
		reboot := func(h *host, takes time.Duration) {
			h.Stop()
			s.wait(takes)
			s.bringBack(h)
			s.wantQuiet()
		}

		for _, h := range voters {
			reboot(h, bootTime)
		}
		s.lose(alder)
		for range 2 {
			s.wantRenewal(web)
			s.wantNoHelperProblem()
		}
		s.bringBack(alder)
		s.wantQuiet()

		s.editScript("# managed by Ansible, week 2", voters...)
		s.wait(noticeTime)
		s.ctl("helper", "--accept")
		s.wantQuiet()

		// The next outage must not bring the edit up again.
		s.lose(alder)
		s.wantRenewal(web)
		s.wantNoHelperProblem()
		s.bringBack(alder)
		s.wantQuiet()
	})
}

func TestMachineAndDatabaseAgreeOnANewPasswordAtEachRun(t *testing.T) {
	runWithSpare(t, shortLife, func(s *copiesSite, alder, spare, web *host) {
		database := map[string]string{} // by the machine's id
		serial := 0
		s.alter(func(c *helperCopy) {
			c.amend = func(input helper.Input, answer *helper.Answer) {
				serial++
				database[input.Identity] = fmt.Sprint("password-", serial)
				answer.Configuration["password"] = database[input.Identity]
			}
		}, alder, spare)
		s.ctl("apply", "--all")
		s.always = func() {
			s.locked(func() {
				if got, want := storedSetting(web, "password"), database[web.ID()]; got != want {
					s.Fatalf("%s has %s, but the database has %s", web.Name, got, want)
				}
			})
		}

		s.makeLeader(spare)
		s.wantRenewal(web)
		s.wantQuiet()

		alder.Stop()
		s.wantRenewal(web)
		s.bringBack(alder)
		s.wantWarning("helper-not-chosen", web)
		s.ctl("helper", spare.Name)
		s.wantQuiet()
		s.Equal(s.helperRuns(alder, web)+s.helperRuns(spare, web), 4) // its first values, apply and two renewals
	})
}

func TestPartsThatEachCertificateChangesCauseNoWarning(t *testing.T) {
	for name, amend := range map[string]func(*helperCopy, *helper.Answer){
		"a key from the helper": func(c *helperCopy, answer *helper.Answer) {
			public, key, _ := ed25519.GenerateKey(nil)
			der, _ := x509.MarshalPKCS8PrivateKey(key) // It cannot fail for such a key.
			answer.Key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
			answer.Certificate = c.signer.sign(public, "shop.test", c.life)
		},
		"a full chain in a file": func(_ *helperCopy, answer *helper.Answer) {
			addAnswerFile(answer, "fullchain.pem", answer.Certificate+answer.CA)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithSpare(t, shortLife, func(s *copiesSite, alder, spare, web *host) {
				s.alter(func(c *helperCopy) {
					c.amend = func(_ helper.Input, answer *helper.Answer) { amend(c, answer) }
				}, alder, spare)
				s.ctl("apply", "--all")

				alder.Stop()
				s.makeLeader(spare)
				s.wantRenewal(web)
				s.bringBack(alder)
				s.wait(noticeTime)
				s.wantQuiet()
				s.Equal(s.helperRuns(spare, web), 1)
			})
		})
	}
}

// The helper's lock and its list of used addresses are files on its own voter.
func TestHelperThatHandsOutAddressesGivesEachOnlyOnce(t *testing.T) {
	runWithSpare(t, 0, func(s *copiesSite, alder, spare, _ *host) {
		s.alter(func(c *helperCopy) {
			used := map[string]string{}
			c.takes = 3 * time.Second
			c.amend = func(input helper.Input, answer *helper.Answer) {
				if used[input.Identity] == "" {
					used[input.Identity] = fmt.Sprint("10.8.0.", len(used)+1)
				}
				answer.Configuration["address"] = used[input.Identity]
			}
		}, alder, spare)
		s.ctl("apply", "--all")

		s.makeLeader(spare)
		s.wantToken("old", s.add())
		addresses := map[string]bool{}
		for _, h := range s.hosts {
			addresses[storedSetting(h, "address")] = true
		}
		s.Equal(len(addresses), len(s.hosts))

		s.alter(func(c *helperCopy) { c.mostAtOnce = 0 }, alder)
		s.ctl("apply", "--all")
		s.alter(func(c *helperCopy) { s.Equal(c.mostAtOnce, 2) }, alder) // Its runs are still side by side.
	})
}

func TestNewDataAndANewInterpreterCauseNoWarning(t *testing.T) {
	runWithCopies(t, 1, 1, func(s *copiesSite) {
		alder := s.hosts[0]
		own := s.newCopy(0)
		folder := filepath.ToSlash(filepath.Dir(own.script))
		python, inventory, token := folder+"/python3", folder+"/inventory.csv", folder+"/token"
		if os.PathSeparator != '/' {
			python += ".exe"
		}
		update := func(text string) {
			s.Must(os.WriteFile(python, []byte("\x00"+text), 0o755))
			s.Must(os.WriteFile(inventory, []byte(text), 0o644))
			s.Must(os.WriteFile(token, []byte(text), 0o600))
		}
		update("first")

		s.copies[alder] = own
		s.restart(alder, s.withCopy(own), func(c *node.Config) {
			c.Settings.Provision.Helper = fmt.Sprintf(`"%s" %s "%s" "--token-file=%s"`,
				python, c.Settings.Provision.Helper, inventory, token)
		})
		s.wantToken("old", s.hosts...)
		s.wantNoHelperRun(func() {
			update("the second")
			s.wait(time.Minute)
		})
		s.wantQuiet()

		s.editScript("port 8080", alder) // control
		s.wantOutdated(s.hosts...)
	})
}

func TestVotersOwnNameAsAnArgumentCausesNoWarning(t *testing.T) {
	runWithCopies(t, 3, 1, func(s *copiesSite) {
		alder, birch, web := s.hosts[0], s.hosts[1], s.hosts[3]
		for _, voter := range s.hosts[:3] {
			own := s.newCopy(0)
			own.arguments = "--voter=" + voter.Name
			s.giveCopy(voter, own)
			s.makeLeader(alder)
			s.wantToken("old", s.hosts...)
		}
		s.wantQuiet()

		alder.Stop()
		s.makeLeader(birch)
		s.ctl("apply", web.Name)
		s.bringBack(alder)
		s.wait(noticeTime)
		s.wantQuiet()

		s.wantNoHelperRun(func() { s.ctl("helper", birch.Name) })
		s.wantQuiet()
	})
}
