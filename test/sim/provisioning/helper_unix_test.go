//go:build unix

package provisioning

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/server"
	"pace-node/test/sim"
)

const (
	shebang     = "#!/bin/sh\n"
	printAnswer = `echo '{"configuration":{"a":"b"}}'`
	bom         = "\ufeff"
)

func TestTheHelperNeverRunsJustToLookForChanges(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		runs := s.TempFile("")
		countRuns := func() int {
			lines, err := os.ReadFile(runs)
			s.Must(err)
			return len(lines)
		}
		script := shebang + "echo >>'" + runs + "'\n" + printAnswer
		helper := s.Script(script)
		a, b := s.Pair(sim.Helper(helper))
		s.Soon(a.ProvisionedBy(a), b.ProvisionedBy(a))
		s.WriteFile(runs, "")

		s.WriteFile(helper, script+" # edited")
		a.Restart()
		b.Restart()
		time.Sleep(5 * time.Minute)
		s.Equal(countRuns(), 0)

		s.Must(a.Do(api.Reapply.With(api.ApplyRequest{ID: b.ID()}))) // control
		s.Soon(func() bool { return countRuns() == 1 })
	})
}

func TestIfTheHelperFailsTheMachineKeepsItsValues_Quick(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		helper := s.Script(shebang + printAnswer)
		a, b := s.Pair(sim.Helper(helper))
		s.Soon(b.ProvisionedBy(a))
		before := b.Manifest()

		s.WriteFile(helper, shebang+`echo '{"configuration":{"a":"other"}}'; exit 3`)
		s.Must(a.Do(api.Reapply.With(api.ApplyRequest{ID: b.ID()})))
		s.Within(time.Hour, a.Reports("provisioning-failing", "exit code 3", "pacectl show "+b.Name))
		s.Equal(b.Manifest(), before)

		s.WriteFile(helper, shebang+printAnswer)
		s.Within(2*time.Hour, a.Clears("provisioning-failing"), a.Counts(provisioned, 3))
	})
}

func TestInvalidAnswerIsRetriedWithinOneRound(t *testing.T) {
	for _, answer := range []string{
		`{}`, // The leader refuses this one, and the machine the next.
		`{"configuration":{"a":"b"},"certificate":"junk"}`,
	} {
		sim.Run(t, func(s *sim.Sim) {
			file := s.TempFile(answer)
			a := s.Founder(sim.Helper("cat " + file))
			time.Sleep(15 * time.Minute)
			s.Now(a.Reports("provisioning-failing"))

			s.WriteFile(file, `{"configuration":{"a":"b"}}`)
			s.Within(61*time.Second, a.ProvisionedBy(a), a.Clears("provisioning-failing"))
		})
	}
}

func TestBrokenScriptNamesTheCause(t *testing.T) {
	for firstLine, cause := range map[string]string{
		"#!/bin/sh\r\n":         "CRLF",
		"#!/usr/bin/env sh\r\n": "CRLF",
		"":                      "#!",
		bom + shebang:           "byte order mark",
		"#!/no/such/shell\n":    "/no/such/shell",
	} {
		sim.Run(t, func(s *sim.Sim) {
			a := s.Founder(sim.Helper(s.Script(firstLine + printAnswer)))
			s.Refused(a.Do(api.TryHelper.With(api.HelperTrial{ID: a.ID()})), cause)
			s.Contains(a.QueueEntry(a).LastError, cause)
		})
	}
}

func TestAnswerMayStartWithAByteOrderMark(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		file := s.TempFile(bom + `{"configuration":{"a":"b"}}` + "\r\n")
		a, b := s.Start(sim.Helper("cat "+file)), s.Start(sim.DefaultAnswer(file))
		s.Soon(a.ProvisionedBy(a), b.ProvisionedBy(b))
	})
}

func TestDryRunChecksEverythingAndChangesNothing(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		file := s.TempFile(`{"configuration":{"a":"b"}}`)
		a, b := s.Pair(sim.DefaultAnswer(file))
		s.Soon(b.ProvisionedBy(a))
		before := b.Manifest()
		dryRun := func(extra string) error {
			s.WriteFile(file, `{"configuration":{"a":"b"},`+extra+"}")
			return a.Do(api.TryHelper.With(api.HelperTrial{ID: b.ID()}))
		}
		s.Refused(dryRun(`"pace":{"files":{"/etc/motd":{"text":""}}}`), "/etc/motd")
		s.Refused(dryRun(`"pace":{"files":{"a":{"text":""},"a/b":{"text":""}}}`), "a/b")
		s.Refused(dryRun(`"certificate":"junk"`), "certificate")
		s.Must(dryRun(`"pace":{"files":{"motd":{"text":""}}}`))
		s.During(2*time.Minute, b.ProvisionedBy(a), func() bool { return b.Manifest() == before })
	})
}

// publicText returns what another member or an ordinary local account can read from m, and its replicated state.
func publicText(s *sim.Sim, m, subject *sim.Machine) string {
	text := m.MetricsPage() + string(m.View().Snapshot()) + string(m.Disk()["consensus/raft.db"])
	none, machine := api.None{}, api.MachineRef{ID: subject.ID()}
	text += string(sim.JSON([]any{
		m.Status(), m.Fleet(), sim.Ask(m, api.GetOverview, none), sim.Ask(m, api.GetAudit, none), m.QueueList(),
	}))
	for _, r := range []api.Request{api.ShowQueue.With(machine), api.TryHelper.With(api.HelperTrial{ID: machine.ID})} {
		doc, err := m.API().Operate(s.Context(), server.Peer{}, r.Method, r.Payload)
		text += fmt.Sprint(string(doc), err)
	}
	return text
}

// A "secret-" text belongs only in the provisioned files. A "printed-" text is a helper's diagnostic output, which
// belongs only in the local log and in the local administrator's dry run.
func TestSecretsStayPrivate(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		der, err := x509.MarshalPKCS8PrivateKey(sim.Key(0).Ed25519())
		s.Must(err)
		key := base64.StdEncoding.EncodeToString(der)
		pem := `-----BEGIN PRIVATE KEY-----\n` + key + `\n-----END PRIVATE KEY-----\n`
		const answer = `echo printed-stderr >&2; printf %s '{"configuration":{"password":"secret-value"},
			"server_claims":{"c":"secret-claim"},"action_policies":{"p.policy":"secret-policy"},
			"opa_policies":{"o.rego":"secret-opa"},"pace":{"files":{"token":{"text":"secret-file"}}}`

		helper, fallback := s.TempFile("exit 1"), s.TempFile(`{"configuration":{"a":"secret-default"}}`)
		leader, learner := s.Pair(sim.Helper("/bin/sh " + helper + " --token=secret-argument"))
		leader.AddVoter(sim.DefaultAnswer(fallback))
		s.WriteFile(fallback, `secret-default {"configuration":`)

		var public, dryRuns string
		for _, name := range []string{"rollout.paused", "enrollment.per-source", "token"} {
			public += fmt.Sprint(leader.Do(api.Set.With(api.SetRequest{Name: name, Value: "secret-setting"})))
		}
		for _, script := range []string{
			answer + "'",
			"echo printed-stdout; " + answer + "}'",
			answer + `,"key":"` + pem + `"}trailing'`,
			answer + `,"key":"` + pem + `","certificate":"` + pem + `","ca":"` + pem + `"}'`,
			answer + `,"key":"` + pem + `","defer":true}'`,
			"printf -- '" + pem + "printed-stderr' >&2; exit 1",
			answer + "}'",
		} {
			s.WriteFile(helper, script)
			s.Must(leader.Do(api.Reapply.With(api.ApplyRequest{ID: learner.ID()})))
			time.Sleep(30 * time.Second)
			request := api.TryHelper.With(api.HelperTrial{ID: learner.ID()})
			doc, err := leader.API().AsAdmin(s.Context(), request)
			dryRuns += fmt.Sprint(string(doc), err)
			for _, m := range s.Machines {
				public += publicText(s, m, learner)
			}
		}

		absent := func(text string, secrets ...string) {
			s.Helper()
			for _, secret := range secrets {
				if at := strings.Index(text, secret); at >= 0 {
					s.Errorf("leaked: %q", text[max(0, at-80):at+len(secret)])
				}
			}
		}
		log := fmt.Sprint(s.Log.Lines())
		seed := leader.PrivateKey().Seed()
		absent(public, "printed-")
		absent(public+dryRuns+log, "secret-", key, hex.EncodeToString(seed[:]), fmt.Sprint(seed),
			base64.StdEncoding.EncodeToString(seed[:30]), base64.URLEncoding.EncodeToString(seed[:30]))

		// Control: each text arrives where it belongs.
		s.Contains(fmt.Sprintf("%s", learner.Disk()), "secret-value", "secret-file")
		s.Contains(log, "printed-stderr")
		s.Contains(dryRuns, "printed-stderr", `"key":`)
		s.Contains(public, `"password":`, "/bin/sh")
	})
}
