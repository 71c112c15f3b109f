package rollouts

import (
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/provision/helper"
)

// These tests have certificates that are easy to miss: a second one, a very short one, and one whose renewal waits.

// peerCertificate returns the certificate in the file peer.pem of h's answer.
func (s *copiesSite) peerCertificate(h *host) *x509.Certificate {
	s.Helper()
	block, _ := pem.Decode([]byte(answerFile(h, "files/peer.pem")))
	if block == nil {
		s.Fatalf("%s has no peer.pem", h.Name)
	}
	certificate, err := x509.ParseCertificate(block.Bytes)
	s.Must(err)
	return certificate
}

func TestSecondCertificateIsRenewedInTime(t *testing.T) {
	for name, firstLife := range map[string]time.Duration{"beside a long one": 24 * time.Hour, "as the only one": 0} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
				alder, birch := s.hosts[0], s.hosts[1]
				own := s.newCopy(firstLife)
				own.amend = func(input helper.Input, answer *helper.Answer) {
					addAnswerFile(answer, "peer.pem", s.signer.sign(requestedKey(input), "peer.test", shortLife))
				}
				s.giveCopy(alder, own)
				s.wantToken("old", s.hosts...)

				var installed string // what apply has seen on birch
				s.web.apply = func(h *host) error {
					if h == birch {
						installed = answerFile(h, "files/peer.pem")
					}
					return nil
				}
				start()

				s.always = func() { s.Equal(s.verdict().Level, api.OK) }
				for range 3 {
					last := s.peerCertificate(birch)
					s.until(time.Until(last.NotAfter), func() bool { return !s.peerCertificate(birch).Equal(last) })
					s.wait(noticeTime)
					s.Equal(time.Now().Before(last.NotAfter), true)
					s.locked(func() {
						s.Equal(installed == "" || installed == answerFile(birch, "files/peer.pem"), true)
					})
				}
				s.Equal(s.helperRuns(alder, birch), 1+3)
			})
		})
	}
}

func TestPinnedCertificateOfAPeerCausesFewRuns(t *testing.T) {
	for _, name := range []string{"replace", "accept"} {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, 1, 0, func(s *copiesSite) {
				alder := s.hosts[0]
				pinned := s.signer.sign(s.signer.key.Public(), "peer.test", 30*time.Minute)
				own := s.newCopy(24 * time.Hour)
				former := s.signer.sign(s.signer.key.Public(), "former.test", -time.Hour) // This one never counts.
				own.amend = func(_ helper.Input, answer *helper.Answer) {
					addAnswerFile(answer, "peer.pem", pinned+former)
				}
				s.giveCopy(alder, own)
				s.wantToken("old", alder)
				s.rollOut(s.web)

				expires := s.peerCertificate(alder).NotAfter
				s.During(time.Until(expires)-time.Second, func() bool { return s.verdict().Level == api.OK })
				s.wait(time.Minute)
				s.wantOutdated(alder)
				s.wantWarning("values-outdated", alder)
				if runs := s.helperRuns(alder); runs > 8 || s.applies(alder) > runs {
					s.Errorf("the helper has run %d times, and apply %d times", runs, s.applies(alder))
				}

				s.wantExit(s.pacectl("apply", "--all"), 1) // The certificate is still there.
				if name == "accept" {
					s.ctl("helper", "--accept")
				} else {
					s.locked(func() { pinned = s.signer.sign(s.signer.key.Public(), "peer.test", time.Hour) })
					s.ctl("apply", "--all")
				}
				s.wantNoHelperRun(func() { s.wait(5 * time.Minute) })
				s.wantQuiet()
			})
		})
	}
}

func TestCertificateOfOneMinuteNeverExpires(t *testing.T) {
	withAndWithoutBundle(t, 1, 1, func(s *copiesSite, start func()) {
		alder, birch := s.hosts[0], s.hosts[1]
		s.giveCopies(time.Minute, alder)
		start()

		s.always = func() {
			if s.applies(birch) > 0 && !s.serves(birch) {
				s.Fatalf("%s serves an expired certificate; the status has %+v", birch.Name, s.verdict())
			}
		}
		const renewals = 10
		begin := time.Now()
		for range renewals {
			s.wantRenewal(birch)
		}
		s.Equal(time.Since(begin) > (renewals-1)*25*time.Second, true) // None has come much before half of its life.
	})
}

func TestRenewalFollowsARowThatIsRepairedJustBeforeTheEnd(t *testing.T) {
	for name, retryAfter := range map[string]any{"the usual waits": nil, "the helper asks for a day": "24h"} {
		t.Run(name, func(t *testing.T) {
			runWithCopies(t, 1, 0, func(s *copiesSite) {
				alder := s.hosts[0]
				s.giveCopies(time.Hour, alder)
				s.alter(func(c *helperCopy) {
					c.token = ""
					c.amend = func(_ helper.Input, answer *helper.Answer) { answer.Pace.RetryAfter = retryAfter }
				}, alder)

				time.Sleep(time.Until(s.stored(alder).NotAfter) - time.Minute)
				s.wantWarning("renewal-overdue", alder)
				if runs := s.helperRuns(alder); runs > 25 {
					s.Errorf("the helper has run %d times for one renewal", runs)
				}

				s.setToken("new", alder)
				s.wantRenewal(alder)
				s.wantQuiet()
			})
		})
	}
}

func TestStatusWarnsBeforeADeferredSecondCertificateExpires(t *testing.T) {
	runWithCopies(t, 1, 0, func(s *copiesSite) {
		alder := s.hosts[0]
		own := s.newCopy(0)
		own.amend = func(input helper.Input, answer *helper.Answer) {
			if !answer.Defer {
				addAnswerFile(answer, "peer.pem", s.signer.sign(requestedKey(input), "peer.test", time.Hour))
			}
		}
		s.giveCopy(alder, own)
		s.wantToken("old", alder)
		s.setToken("", alder)

		time.Sleep(time.Until(s.peerCertificate(alder).NotAfter) - 15*time.Minute)
		problem := s.wantWarning("helper-deferring", alder)
		s.setToken("new", alder)
		s.wantExit(s.follow(problem), 0)
		s.wantQuiet()
	})
}

func TestStatusWarnsOfASecondCertificateAfterTheHelperIsRemoved(t *testing.T) {
	runWithCopies(t, 1, 0, func(s *copiesSite) {
		alder := s.hosts[0]
		own := s.newCopy(0)
		own.amend = func(input helper.Input, answer *helper.Answer) {
			addAnswerFile(answer, "peer.pem", s.signer.sign(requestedKey(input), "peer.test", time.Hour))
		}
		s.giveCopy(alder, own)
		s.wantToken("old", alder)
		s.restart(alder)
		s.wait(time.Minute)
		s.wantWarning("provisioning-paused")
	})
}
