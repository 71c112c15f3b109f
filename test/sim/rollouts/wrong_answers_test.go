package rollouts

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/internal/node"
	"pace-node/internal/planner"
	"pace-node/internal/system/process"
	"pace-node/test/sim"
)

// This file has answers of the helper that would break a machine, or leave a key where it must not be.

type object = map[string]any

// editedSite is a site with certificates, on which a test can change the helper's answer.
type editedSite struct {
	*secureSite
	birch *host
	edit  func(answer object) // site.mu guards it
}

func runEdited(t *testing.T, f func(*editedSite)) {
	runSecure(t, 1, 1, func(base *secureSite) {
		s := &editedSite{secureSite: base, birch: base.hosts[1], edit: func(object) {}}
		s.restart(s.hosts[0], s.withHelper, func(c *node.Config) { c.RunHelper = s.editedAnswer })
		s.wait(time.Minute)
		f(s)
	})
}

func (s *editedSite) editedAnswer(ctx context.Context, command process.Command) (process.Result, error) {
	result, err := s.answer(ctx, command)
	if err != nil {
		return result, err
	}
	var answer object
	err = json.Unmarshal(result.Stdout, &answer)
	s.locked(func() { s.edit(answer) })
	return process.Result{Stdout: sim.JSON(answer)}, err
}

// accepts applies an answer that birch must store.
func (s *editedSite) accepts(edit func(object)) {
	s.Helper()
	s.locked(func() { s.edit = edit })
	s.wantExit(s.pacectl("apply", s.birch.Name), 0)
}

// refuses tries an answer that must fail, also in a dry run. Both errors must name key. It returns them.
func (s *editedSite) refuses(key string, edit func(object)) string {
	s.Helper()
	s.Allow("provision-failed")
	before := s.file("manifest.json")
	s.locked(func() { s.edit = edit })
	dryRun := s.wantExit(s.pacectl("apply", s.birch.Name, "--dry-run"), config.ExitRefused)
	applied := s.wantExit(s.pacectl("apply", s.birch.Name), 1)
	s.Contains(dryRun, `"`+key+`"`)
	s.Contains(applied, `"`+key+`"`)
	s.Equal(s.file("manifest.json"), before)
	return dryRun + applied
}

// file returns a file of birch's answer, or "".
func (s *editedSite) file(name string) string {
	text, _ := os.ReadFile(s.birch.Path("provisioned/current/" + name))
	return string(text)
}

// holders returns birch's files that contain text. They include the folders of its bundle's attempts.
func (s *editedSite) holders(text string) (paths []string) {
	s.Must(filepath.WalkDir(s.birch.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if content, _ := os.ReadFile(path); strings.Contains(string(content), text) {
				paths = append(paths, path)
			}
		}
		return err
	}))
	return paths
}

func withFile(name, text string) object { return object{"files": object{name: object{"text": text}}} }

func TestOnlyNoneDeletesTheCA(t *testing.T) {
	runEdited(t, func(s *editedSite) {
		s.refuses("ca", func(a object) { a["ca"] = "" })
		s.refuses("ca", func(a object) { a["ca"] = nil })
		s.refuses("ca", func(a object) { delete(a, "ca") })

		s.accepts(func(a object) { a["ca"] = "none" })
		s.Equal(s.file("ssl/ca.pem"), "")
		s.accepts(func(a object) { delete(a, "ca") }) // There is nothing to lose now.

		// The CA goes with the certificate. But a machine that has only a CA keeps it.
		removal := func(a object) { a["certificate"], a["ca"] = "none", "" }
		s.accepts(func(object) {})
		s.accepts(removal)
		s.Equal(s.file("ssl/ca.pem"), "")
		s.accepts(func(a object) { a["certificate"] = "none" })
		s.refuses("ca", removal)
	})
}

func TestCertificateIsDeliveredOnceItIsValid(t *testing.T) {
	runEdited(t, func(s *editedSite) {
		// postdate signs the answer's certificate again, as a CA would whose clock is ahead.
		postdate := func(a object, ahead time.Duration) string {
			block, _ := pem.Decode([]byte(a["certificate"].(string)))
			c, err := x509.ParseCertificate(block.Bytes)
			s.Must(err)
			c.NotBefore, c.NotAfter = c.NotBefore.Add(ahead), c.NotAfter.Add(ahead)
			der, err := x509.CreateCertificate(rand.Reader, c, s.ca.certificate, c.PublicKey, s.ca.key)
			s.Must(err)
			return toPEM(der)
		}
		signed := func() (count int) {
			s.locked(func() { count = s.ca.signed })
			return count
		}
		isValid := func(name string) bool {
			block, _ := pem.Decode([]byte(s.file(name)))
			c, err := x509.ParseCertificate(block.Bytes)
			s.Must(err)
			return !c.NotBefore.After(time.Now())
		}

		s.accepts(func(a object) { a["pace"] = withFile("second", postdate(a, 40*time.Second)) })
		s.Equal(isValid("files/second"), true)
		s.accepts(func(a object) { a["pace"] = withFile("next", postdate(a, time.Hour)) })
		s.Equal(isValid("files/next"), false)

		before := signed()
		s.accepts(func(a object) { a["certificate"] = postdate(a, 40*time.Second) })
		s.Equal(isValid("ssl/certificate.pem"), true)
		s.Equal(signed(), before+1)

		// An answer that waits keeps no worker, so both machines wait at the same time.
		s.restart(s.hosts[0], s.withHelper, func(c *node.Config) {
			c.RunHelper = s.editedAnswer
			c.Settings.Provision.Workers = 1
		})
		start := time.Now()
		s.wantExit(s.pacectl("apply", "--all"), 0)
		s.Equal(time.Since(start) < time.Minute, true)

		s.rollOut(s.web)
		s.always = func() { s.Equal(s.verdict().Level, api.OK) }
		s.keepServing(2*lifetime, s.hosts...)
	})
}

func TestKeyOfTheCAStaysOnTheVoter(t *testing.T) {
	runEdited(t, func(s *editedSite) {
		der, err := x509.MarshalPKCS8PrivateKey(s.ca.key)
		s.Must(err)
		key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
		secret := strings.Split(key, "\n")[1]
		both := toPEM(s.ca.certificate.Raw) + key

		for _, c := range []struct {
			key  string
			edit func(object)
		}{
			{"ca", func(a object) { a["ca"] = both }},
			{"certificate", func(a object) { a["certificate"] = fmt.Sprint(a["certificate"], both) }},
			{"key", func(a object) { a["key"] = key }},
			{"clients.pem", func(a object) { a["ca"], a["pace"] = "none", withFile("clients.pem", both) }},
			{"trust", func(a object) { a["configuration"] = object{"trust": both} }},
		} {
			shown := s.refuses(c.key, c.edit)
			s.omits(shown+fmt.Sprint(s.Log.Lines()), secret)
			s.Contains(s.wantExit(s.pacectl("show", s.birch.Name, "--json"), 0), `"stage":"helper"`)
			s.Equal(len(s.holders(secret)), 0)
		}

		// Control: the key of a CA that has nothing to do with the answer may be the machine's own.
		s.replaceCA(time.Hour)
		s.accepts(func(a object) { a["pace"] = withFile("own-ca.pem", both) })
		s.Equal(len(s.holders(secret)), 1)
	})
}

func TestWithdrawnKeyAndTokenAreDeleted(t *testing.T) {
	for _, hasBundle := range []bool{false, true} {
		t.Run(fmt.Sprint("bundle=", hasBundle), func(t *testing.T) {
			runEdited(t, func(s *editedSite) {
				const token = "correct-horse"
				s.accepts(func(a object) { a["configuration"] = object{"token": token} })
				if hasBundle {
					s.rollOut(v1)
				}
				key := strings.Split(s.file("ssl/private.pem"), "\n")[2]
				s.Equal(len(s.holders(token)) > 1, hasBundle) // Control: the search finds the bundle's copy.

				s.accepts(func(a object) { a["certificate"] = "none" })
				s.wantState(planner.UpToDate, s.birch)
				s.Equal(fmt.Sprint(s.holders(token), s.holders(key)), "[] []")
			})
		})
	}
}

func TestMisnamedKeyOfTheAnswerFails(t *testing.T) {
	runEdited(t, func(s *editedSite) {
		s.accepts(func(a object) { a["certificate"], a["pace"] = "none", withFile("motd", "hello") })
		s.refuses("files", func(a object) { a["certificate"], a["files"] = "none", withFile("motd", "hello")["files"] })
		s.refuses("cert", func(a object) { a["cert"], a["certificate"] = a["certificate"], nil })

		s.accepts(func(a object) { a["cert"], a["files"], a["serial"], a["pace"] = 1, 2, 3, withFile("motd", "bye") })
		s.Equal(s.file("files/motd"), "bye")
	})
}
