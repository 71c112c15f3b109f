package agent

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

func keyOf(id string) identity.PublicKey { return identity.NewPrivateKey([32]byte{id[0]}).Public() }

// machine is an agent on the learner "m", whose fleet has one voter.
type machine struct {
	*Agent
	t                    *testing.T
	view                 *fleet.View
	dir, leader, refusal string
	always, shutDown     bool
	at                   map[string]func() // by failpoint
}

func (m *machine) ID() string          { return "m" }
func (m *machine) View() *fleet.View   { return m.view }
func (m *machine) LeaderID() string    { return m.leader }
func (m *machine) RefusesWork() string { return m.refusal }

func setup(t *testing.T) *machine {
	m := &machine{t: t, dir: filepath.Join(t.TempDir(), "provisioned"), leader: "voter"}
	m.join("first")
	m.restart()
	return m
}

func (m *machine) join(fleetID string) {
	s := fleet.New()
	for _, c := range []fleet.Command{
		fleet.Create(fleetID, 1, fleet.Member{ID: "voter", Key: keyOf("voter")}),
		fleet.Approve("m", keyOf("m"), "", "", "", wire.Endpoints{}, 1, "", 1, false),
	} {
		equal(m.t, must(s.Apply(c.Encode())).Err, "")
	}
	m.view = s.View()
}

func (m *machine) restart() {
	m.at = map[string]func(){}
	m.Agent = must(Open(Config{
		Node: m, Dir: m.dir, Always: m.always, Name: m.ID, Upgradable: func() bool { return true },
		Shutdown: func(string) { m.shutDown = true },
		Metrics:  metrics.New(nil, nil), Logger: slog.New(slog.DiscardHandler),
		Failpoint: func(name string) {
			if f := m.at[name]; f != nil {
				f()
			}
		},
	}))
}

func (m *machine) request(step string, body any) wire.WorkRequest {
	lease := wire.Lease{FleetID: m.view.FleetID(), Epoch: m.view.Epoch(), Token: m.Query().Token}
	return wire.WorkRequest{Step: step, Lease: lease, Body: must(json.Marshal(body))}
}

func (m *machine) step(step string, body any) wire.WorkAnswer {
	return must(m.Work(m.t.Context(), keyOf("voter"), m.request(step, body)))
}

// body returns a configuration whose file "files/d/f" holds text.
func body(text string) wire.ConfigureBody {
	return wire.ConfigureBody{
		Configuration: map[string]string{"a": text}, Files: map[string]wire.WorkFile{"d/f": {Text: text, Mode: "0640"}},
		ActionPolicies: map[string]string{}, OPAPolicies: map[string]string{},
	}
}

func (m *machine) install(b wire.ConfigureBody) {
	m.t.Helper()
	equal(m.t, m.step(wire.StepConfigure, b).Error, "")
}

func (m *machine) file(name string) string { return string(must(os.ReadFile(m.store.path(name)))) }

// has checks that the machine has the whole of body(text), and no leftovers.
func (m *machine) has(text string) {
	m.t.Helper()
	equal(m.t, must(m.store.verify(currentDir)).Digest, m.Status().ConfigDigest)
	equal(m.t, m.file("current/files/d/f"), text)
	equal(m.t, m.store.exists(stagingDir) || m.store.exists(discardDir), false)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestLayout(t *testing.T) {
	m, b := setup(t), body("<new>")
	m.install(body("old"))
	b.Certificate, b.Key = newPair()
	b.CA, b.ServerClaims, b.OPAPolicies["a.rego"] = b.Certificate, []byte(`{"a":1}`), "policy"
	m.install(b)
	equal(t, m.file("previous/files/d/f"), "old")
	for _, f := range []file{
		{"configuration.json", 0o600, "{\n  \"a\": \"<new>\"\n}\n"},
		{"server_claims.json", 0o600, "{\"a\":1}\n"},
		{"files/d/f", 0o640, "<new>"},
		{"policies/a.rego", 0o600, "policy"},
		{"ssl/ca.pem", 0o644, b.CA},
		{"ssl/certificate.pem", 0o644, b.Certificate},
		{"ssl/private.pem", 0o600, b.Key},
	} {
		equal(t, m.file("current/"+f.path), f.text)
		if hasModes {
			equal(t, must(os.Stat(m.store.path("current/"+f.path))).Mode(), f.mode)
		}
	}
}

func TestWants(t *testing.T) {
	m := setup(t)
	wantsOnce := func() {
		t.Helper()
		equal(t, m.Status().Wants, true)
		m.install(body("a"))
		equal(t, m.Status().Wants, false)
	}
	wantsOnce()
	m.restart()
	equal(t, m.Status().Wants, false)
	m.join("second")
	wantsOnce()
	m.always = true
	m.restart()
	wantsOnce()
	m.restart()
	m.refusal = "never"
	equal(t, m.Status().Wants, false)
}

func TestDamageIsFoundAndRepaired(t *testing.T) {
	const file = "/current/files/d/f"
	damages := map[string]func(dir string) error{
		"folder removed": os.RemoveAll,
		"file removed":   func(dir string) error { return os.Remove(dir + file) },
		"file changed":   func(dir string) error { return os.WriteFile(dir+file, []byte("b"), 0o600) },
		"manifest cut":   func(dir string) error { return os.Truncate(dir+"/current/manifest.json", 20) },
	}
	if hasModes {
		damages["mode widened"] = func(dir string) error { return os.Chmod(dir+file, 0o644) }
		damages["link"] = func(dir string) error {
			return errors.Join(os.Rename(dir+"/current", dir+"2"), os.Symlink(dir+"2", dir+"/current"))
		}
	}
	for name, damage := range damages {
		t.Log(name)
		synctest.Test(t, func(t *testing.T) {
			m := setup(t)
			m.install(body("a"))
			equal(t, damage(m.dir), nil)
			for _, want := range []bool{false, true} {
				time.Sleep(time.Minute)
				equal(t, m.Query().Wants, want)
				equal(t, m.Query().Wants, want)
			}
			m.restart()
			equal(t, m.Status().Wants, true)
			m.install(body("a"))
			m.has("a")
		})
	}
}

func TestWorkNeedsAValidLease(t *testing.T) {
	var m *machine
	var from string
	var w wire.WorkRequest
	for name, change := range map[string]func(){
		"control":             func() {},
		"no token":            func() { w.Lease.Token = "" },
		"another fleet":       func() { m.join("second") },
		"another epoch":       func() { w.Lease.Epoch++ },
		"former leader":       func() { m.leader = "next" },
		"learner":             func() { from, m.leader = "m", "m" },
		"stranger":            func() { from, m.leader = "stranger", "" },
		"overtaken":           func() { m.install(body("newer")) },
		"from before a start": func() { m.restart() },
		"mode never":          func() { m.refusal = "never" },
		"stopping":            func() { m.Close() },
	} {
		for _, step := range []string{wire.StepCSR, wire.StepConfigure, wire.StepShutdown} {
			m, from = setup(t), "voter"
			w = m.request(step, body("a"))
			change()
			before := m.Status()
			answer, err := m.Work(t.Context(), keyOf(from), w)
			if answer.OK != (name == "control") || !answer.OK && (m.shutDown ||
				!reflect.DeepEqual(m.Status(), before)) {
				t.Errorf("%s, %s: %+v, %v", name, step, answer, err)
			}
		}
	}
}

func TestLeaseIsGoodForOneConfiguration(t *testing.T) {
	m, dry := setup(t), body("dry")
	w := m.request(wire.StepConfigure, body("a"))
	dry.DryRun = true
	m.install(dry)
	equal(t, m.store.exists(currentDir), false)

	var wg sync.WaitGroup
	var answers [2]wire.WorkAnswer
	for i := range answers {
		wg.Go(func() { answers[i], _ = m.Work(t.Context(), keyOf("voter"), w) })
	}
	wg.Wait()
	equal(t, answers[0].OK, !answers[1].OK)
}

// crash abandons a configure step at a failpoint.
func (m *machine) crash(failpoint string) {
	m.install(body("older"))
	m.install(body("old"))
	m.at[failpoint] = runtime.Goexit
	var wg sync.WaitGroup
	wg.Go(func() { m.t.Errorf("%s was not reached: %+v", failpoint, m.step(wire.StepConfigure, body("new"))) })
	wg.Wait()
}

func TestCrashLeavesAWholeConfiguration(t *testing.T) {
	for failpoint, want := range map[string]string{
		"agent.stage.file.before": "old", "agent.stage.file.after": "old", "agent.swap.previous.before": "old",
		"agent.swap.previous.after": "new", "agent.swap.current.before": "new", "agent.swap.current.after": "new",
	} {
		m := setup(t)
		m.crash(failpoint)
		m.restart()
		m.has(want)
	}
}

func TestDamagedStagingIsNotInstalled(t *testing.T) {
	m := setup(t)
	m.crash("agent.swap.previous.after")
	equal(t, os.Remove(m.store.path("staging/files/d/f")), nil)
	m.restart()
	m.has("old")
}

func TestFailedStepKeepsTheOldConfiguration(t *testing.T) {
	m := setup(t)
	m.install(body("old"))
	ctx, cancel := context.WithCancel(t.Context())
	for _, faults := range []map[string]func(){
		{"agent.stage.file.after": func() { os.Mkdir(m.store.path("staging/manifest.json"), 0o700) }},
		{"agent.swap.current.before": func() { os.RemoveAll(m.store.path(stagingDir)) }},
		{"agent.stage.file.after": cancel},
	} {
		m.at = faults
		equal(t, must(m.Work(ctx, keyOf("voter"), m.request(wire.StepConfigure, body("new")))).OK, false)
		m.has("old")
	}
}

func TestInventory(t *testing.T) {
	text := setup(t).step(wire.StepInventory, nil).Body
	equal(t, must(wire.DecodeDocument[wire.Inventory](text)).Facts["id"], "m")
	equal(t, strings.Contains(string(text), ":null"), false)
}
