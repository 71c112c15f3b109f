package rollouts

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
	"pace-node/internal/node"
	"pace-node/internal/planner"
	"pace-node/internal/provision/helper"
	"pace-node/internal/system/process"
	"pace-node/internal/util/async"
	"pace-node/test/sim"
)

// This file has a fleet in which each voter has its own copy of the helper, with its own inventory and CA.

const (
	// shortLife keeps tests with three voters cheap. The renewal is due after 2 minutes, and before 3.
	shortLife = 4 * time.Minute

	// noticeTime is how long the status may take to show an edit, an outage or a choice.
	noticeTime = 30 * time.Second
)

// helperCopy is one voter's helper. site.mu guards it.
type helperCopy struct {
	script    string // a file; the answer's setting "port" is its last word
	arguments string
	token     string          // the inventory's row for each machine; without it, the helper defers
	signer    *copySigner     // nil if the helper signs nothing
	life      time.Duration   // of its certificates
	takes     time.Duration   // for one answer
	hangsFor  map[string]bool // by the machine's id
	fails     bool
	amend     func(helper.Input, *helper.Answer) // changes each answer; may be nil

	runs       map[string]int // by the machine's id
	running    int
	mostAtOnce int
}

// copiesSite is a site whose voters may have different copies of the helper.
type copiesSite struct {
	*secureSite
	copies map[*host]*helperCopy
	signer *copySigner // the CA of every copy, unless a test replaces it
}

// runWithCopies runs f on a fleet that has no helper yet. Its first voter leads.
func runWithCopies(t *testing.T, voters, learners int, f func(*copiesSite)) {
	run(t, voters, learners, func(base *site) { f(newCopiesSite(base)) })
}

func newCopiesSite(base *site) *copiesSite {
	secure := &secureSite{site: base, served: map[*host][]*x509.Certificate{}}
	secure.web = change{name: "nginx", apply: secure.install}
	return &copiesSite{secureSite: secure, copies: map[*host]*helperCopy{}, signer: newCopySigner(base)}
}

// newCopy returns a helper that equals every other new copy. With a life of 0, it signs no certificates.
func (s *copiesSite) newCopy(life time.Duration) *helperCopy {
	c := &helperCopy{token: "old", life: life, runs: map[string]int{}}
	c.script = filepath.Join(s.TempDir(), "helper.cmd") // Windows starts only a file with such an extension.
	s.Must(os.WriteFile(c.script, []byte("#!/bin/sh\nport 80\n"), 0o700))
	if life > 0 {
		c.signer = s.signer
	}
	return c
}

// withCopy is the option that gives a voter this helper.
func (s *copiesSite) withCopy(c *helperCopy) sim.Option {
	return func(config *node.Config) {
		config.Settings.Provision.Helper = strings.TrimSpace(`"` + filepath.ToSlash(c.script) + `" ` + c.arguments)
		config.RunHelper = func(ctx context.Context, command process.Command) (process.Result, error) {
			return s.runCopy(ctx, c, command)
		}
	}
}

// giveCopies gives equal helpers to the voters, in this order, and waits until every machine has values.
// The fleet's first voter then leads.
func (s *copiesSite) giveCopies(life time.Duration, voters ...*host) {
	s.Helper()
	s.giveCopy(voters[0], s.newCopy(life))
	s.makeLeader(voters[0])
	s.wantToken("old", s.hosts...)

	for _, h := range voters[1:] {
		s.giveCopy(h, s.newCopy(life))
	}
	s.makeLeader(s.hosts[0])
}

func (s *copiesSite) giveCopy(voter *host, c *helperCopy, options ...sim.Option) {
	s.Helper()
	s.copies[voter] = c
	s.restart(voter, append(options, s.withCopy(c))...)
}

// alter changes what the voters' helpers read or do, but not their scripts.
func (s *copiesSite) alter(f func(*helperCopy), voters ...*host) {
	for _, h := range voters {
		s.locked(func() { f(s.copies[h]) })
	}
}

func (s *copiesSite) setToken(token string, voters ...*host) {
	s.alter(func(c *helperCopy) { c.token = token }, voters...)
}

// editScript adds a line after the first line of the voters' scripts, or, if it sets the port, at their end.
func (s *copiesSite) editScript(line string, voters ...*host) {
	for _, h := range voters {
		text, err := os.ReadFile(s.copies[h].script)
		s.Must(err)
		edited := strings.Replace(string(text), "\n", "\n"+line+"\n", 1)
		if strings.HasPrefix(line, "port ") {
			edited = string(text) + line + "\n"
		}
		s.WriteFile(s.copies[h].script, edited)
	}
}

func (s *copiesSite) runCopy(ctx context.Context, c *helperCopy, command process.Command) (process.Result, error) {
	var input helper.Input
	if err := json.Unmarshal(command.Input, &input); err != nil {
		return process.Result{}, err
	}

	var takes time.Duration
	s.locked(func() {
		c.runs[input.Identity]++
		c.running++
		c.mostAtOnce = max(c.mostAtOnce, c.running)
		takes = c.takes
		if c.hangsFor[input.Identity] {
			takes = time.Hour
		}
	})
	if takes > 0 {
		async.Sleep(ctx, min(takes, command.Timeout))
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	c.running--
	switch {
	case ctx.Err() != nil:
		return process.Result{}, ctx.Err()
	case takes > command.Timeout:
		return process.Result{End: process.TimedOut}, nil
	case c.fails:
		return process.Result{Exit: errors.New("exit status 3")}, nil
	}
	answer, err := c.answerTo(input)
	if err == nil && c.amend != nil {
		c.amend(input, &answer)
	}
	return process.Result{Stdout: sim.JSON(answer)}, err
}

func (c *helperCopy) answerTo(input helper.Input) (answer helper.Answer, _ error) {
	if c.token == "" {
		return helper.Answer{Defer: true, Msg: "not in the inventory"}, nil
	}
	script, err := os.ReadFile(c.script)
	if err != nil {
		return answer, err
	}

	words := strings.Fields(string(script))
	answer.Configuration = map[string]string{"token": c.token, "port": words[len(words)-1], "name": input.Pace.Name}
	if c.signer != nil {
		answer.Certificate = c.signer.sign(requestedKey(input), input.Pace.Name+".test", c.life)
		answer.CA = toPEM(c.signer.certificate.Raw)
	}
	return answer, nil
}

// requestedKey returns the key in the machine's certificate request, which the leader has validated.
func requestedKey(input helper.Input) any {
	block, _ := pem.Decode([]byte(input.CSR.CSR))
	request, _ := x509.ParseCertificateRequest(block.Bytes)
	return request.PublicKey
}

func addAnswerFile(answer *helper.Answer, name, text string) {
	if answer.Pace.Files == nil {
		answer.Pace.Files = map[string]wire.WorkFile{}
	}
	answer.Pace.Files[name] = wire.WorkFile{Text: text}
}

// copySigner is a CA. All of them have the same name, as when one script has made them.
type copySigner struct {
	site        *site
	key         ed25519.PrivateKey
	certificate *x509.Certificate
}

func newCopySigner(s *site) *copySigner {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true,
	}
	public, key, _ := ed25519.GenerateKey(nil)
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	s.Must(err)
	certificate, err := x509.ParseCertificate(der)
	s.Must(err)
	return &copySigner{site: s, key: key, certificate: certificate}
}

// sign returns a certificate in PEM.
func (ca *copySigner) sign(key any, name string, life time.Duration) string {
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now(), NotAfter: time.Now().Add(life)}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.certificate, key, ca.key)
	if err != nil {
		ca.site.Errorf("the CA cannot sign: %v", err)
	}
	return toPEM(der)
}

func (ca *copySigner) hasSigned(c *x509.Certificate) bool {
	return c.CheckSignatureFrom(ca.certificate) == nil
}

// helperRuns counts how often a voter's helper has run for these machines, or for all.
func (s *copiesSite) helperRuns(voter *host, machines ...*host) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, runs := range s.copies[voter].runs {
		if len(machines) == 0 || slices.ContainsFunc(machines, func(h *host) bool { return h.ID() == id }) {
			count += runs
		}
	}
	return count
}

// allHelperRuns counts the runs of every copy.
func (s *copiesSite) allHelperRuns() (count int) {
	for voter := range s.copies {
		count += s.helperRuns(voter)
	}
	return count
}

// wantNoHelperRun checks that no copy runs during f, or soon after it.
func (s *copiesSite) wantNoHelperRun(f func()) {
	s.Helper()
	before := s.allHelperRuns()
	f()
	s.wait(noticeTime)
	s.Equal(s.allHelperRuns(), before)
}

// answerFile returns a file of the answer that h has stored, or "".
func answerFile(h *host, name string) string {
	text, _ := os.ReadFile(h.Path("provisioned/current/" + name))
	return string(text)
}

// storedSetting returns a setting of the answer that h has stored, or "".
func storedSetting(h *host, name string) string {
	var settings map[string]string
	_ = json.Unmarshal([]byte(answerFile(h, "configuration.json")), &settings) // It may have no answer.
	return settings[name]
}

func (s *copiesSite) wantToken(token string, hosts ...*host) {
	s.Helper()
	for _, h := range hosts {
		s.until(2*time.Minute, func() bool { return storedSetting(h, "token") == token })
	}
}

// wantRenewal waits for h's next certificate, and fails the test if the present one expires first.
func (s *copiesSite) wantRenewal(h *host) *x509.Certificate {
	s.Helper()
	last := s.stored(h)
	for s.stored(h).Equal(last) {
		if !time.Now().Before(last.NotAfter) {
			s.Fatalf("the certificate of %s has expired; the status has %+v", h.Name, s.verdict())
		}
		s.wait(time.Second)
	}
	return s.stored(h)
}

func (s *copiesSite) makeLeader(voter *host) {
	s.Helper()
	s.awaitLeader()
	if leader := s.leader(); leader != voter {
		s.Soon(voter.VotesWith(leader.Machine))
		leader.HandOver(voter.Machine)
	}
	s.awaitLeader()
}

// awaitLeader waits until the leader is connected to every running member.
func (s *copiesSite) awaitLeader() {
	s.Helper()
	s.until(2*time.Minute, func() bool {
		leader := s.leader()
		isMissing := func(h *host) bool {
			return h.Running() && leader.Lists(h.Machine)() && !(h.LedBy(leader.Machine)() && leader.Sees(h.Machine)())
		}
		return leader.Running() && leader.Leads() && !slices.ContainsFunc(s.hosts, isMissing)
	})
}

// lose cuts a voter's power, and waits until the others have a leader.
func (s *copiesSite) lose(voter *host) {
	s.Helper()
	voter.Crash()
	s.awaitLeader()
}

func (s *copiesSite) bringBack(voter *host) {
	s.Helper()
	voter.Start()
	s.awaitLeader()
}

// ctl runs pacectl on the leader. It must succeed.
func (s *copiesSite) ctl(args ...string) string {
	s.Helper()
	return s.wantExit(s.pacectl(args...), 0)
}

// ctlJSON is ctl with --json. It decodes the output into document.
func (s *copiesSite) ctlJSON(document any, args ...string) {
	s.Helper()
	c := s.pacectl(append(args, "--json")...)
	s.wantExit(c, 0)
	s.Must(json.Unmarshal([]byte(c.stdout.String()), document))
}

// wantFailure waits until a command has failed, and returns all that it printed.
func (s *copiesSite) wantFailure(c *command) string {
	s.Helper()
	s.until(patience, c.hasExited)
	output := c.stdout.String() + c.stderr.String()
	if c.status == 0 {
		s.Fatalf("the command has succeeded:\n%s", output)
	}
	return output
}

// recordedVoter returns the name of the voter whose helper answers, or "".
func (s *copiesSite) recordedVoter() string {
	s.Helper()
	var shown struct{ Voter struct{ Name string } }
	s.ctlJSON(&shown, "helper")
	return shown.Voter.Name
}

// audited counts the entries of the audit log that have this action.
func (s *copiesSite) audited(action string) (count int) {
	for _, entry := range sim.Ask(s.leader().Machine, api.GetAudit, api.None{}).Entries {
		if entry.Did == action {
			count++
		}
	}
	return count
}

func (s *copiesSite) problemsOf(id string) []api.Problem {
	return slices.DeleteFunc(s.verdict().Problems, func(p api.Problem) bool { return p.ID != id })
}

// wantWarning waits for a warning whose text or advice names all of these machines, and returns it.
func (s *copiesSite) wantWarning(id string, named ...*host) api.Problem {
	s.Helper()
	for start := time.Now(); time.Since(start) <= noticeTime; s.wait(time.Second) {
		for _, problem := range s.problemsOf(id) {
			isLeftOut := func(h *host) bool { return !strings.Contains(problem.Detail+" "+problem.Remedy, h.Name) }
			if !slices.ContainsFunc(named, isLeftOut) {
				s.Equal(problem.Level, api.Warning)
				return problem
			}
		}
	}
	s.Fatalf("the status lacks the warning %s, or a name in it: %+v", id, s.verdict())
	return api.Problem{}
}

// wantQuiet waits for a short time until the status is OK.
func (s *copiesSite) wantQuiet() {
	s.Helper()
	for start := time.Now(); s.verdict().Level != api.OK; s.wait(time.Second) {
		if time.Since(start) > noticeTime {
			s.Fatalf("the status is not OK: %+v", s.verdict())
		}
	}
}

// wantNoHelperProblem is for a fleet whose status may warn of a voter that is off.
func (s *copiesSite) wantNoHelperProblem() {
	s.Helper()
	for _, problem := range s.verdict().Problems {
		for _, subject := range []string{"helper", "provisioning", "values", "renewal", "certificate"} {
			if strings.Contains(problem.ID, subject) {
				s.Fatalf("the status has the problem %+v", problem)
			}
		}
	}
}

// wantOutdated waits for a short time until the machines are outdated, each with a reason.
func (s *copiesSite) wantOutdated(hosts ...*host) {
	s.Helper()
	for _, h := range hosts {
		for start := time.Now(); s.status(h).Configuration != planner.Outdated; s.wait(time.Second) {
			if time.Since(start) > noticeTime {
				s.Fatalf("%s is %q, want it outdated; the status has %+v",
					h.Name, s.status(h).Configuration, s.verdict())
			}
		}
		s.Equal(s.status(h).ConfigurationError != "", true)
	}
}

func (s *copiesSite) wantNotOutdated(hosts ...*host) {
	s.Helper()
	for _, h := range hosts {
		if status := s.status(h); status.Configuration == planner.Outdated {
			s.Errorf("%s is outdated: %s", h.Name, status.ConfigurationError)
		}
	}
}

// withAndWithoutBundle runs f on two fleets. Its start pushes a bundle in only one of them.
func withAndWithoutBundle(t *testing.T, voters, learners int, f func(s *copiesSite, start func())) {
	t.Run("without a bundle", func(t *testing.T) {
		runWithCopies(t, voters, learners, func(s *copiesSite) { f(s, func() {}) })
	})
	t.Run("with a bundle", func(t *testing.T) {
		runWithCopies(t, voters, learners, func(s *copiesSite) { f(s, func() { s.rollOut(s.web) }) })
	})
}
