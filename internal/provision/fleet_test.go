package provision

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/config"
	"pace-node/internal/provision/helper"
	"pace-node/internal/queue"
	"pace-node/test/callsite"
)

const goodAnswer = `{"configuration":{"password":"SECRET"}}`

// testFleet is a Service on the voter "leader", with learners in memory. It implements Node and Agent.
type testFleet struct {
	*Service
	t           *testing.T
	endTerm     func()
	failCommits atomic.Bool
	commitTime  atomic.Int64 // a time.Duration
	answerTime  atomic.Int64 // likewise, for the order configure
	roundTrip   atomic.Int64 // likewise, for all other orders
	commitTimes sync.Map     // has a key for each moment with a commit

	mu       sync.Mutex
	state    *fleet.State
	machines map[string]*machine
}

type machine struct {
	digest     string
	configured int
	described  int // how often it was asked for its facts
	request    wire.CSRAnswer
	faults     map[string]error // by step, or "query"
}

// errHang is the fault of never answering.
var errHang = errors.New("hang")

// unsetWorkers stands for a node without --provision-workers. Otherwise simulate uses one worker.
const unsetWorkers = -1

func simulate(t *testing.T, o config.ProvisionConfig, test func(*testing.T, *testFleet)) {
	synctest.Test(t, func(t *testing.T) {
		f := &testFleet{t: t, state: fleet.New(), machines: map[string]*machine{}, endTerm: func() {}}
		log := slog.New(slog.DiscardHandler)
		if o.Workers = cmp.Or(o.Workers, 1); o.Workers == unsetWorkers {
			defaults, _, err := config.Parse(nil, nil, nil, nil)
			o.Workers = must(defaults, err).Provision.Workers
		}
		o.HelperTimeout = 10 * time.Second
		f.Service = New(Config{
			Node: f, Agent: f, Options: o, Board: conditions.NewBoard(log), Metrics: metrics.New(nil, log), Logger: log,
			Rollout:  noRollout{},
			Announce: func() {}, Failpoint: func(string) {}, Helpers: NewHelpers(f, must(helper.New(o)), nil),
		})
		f.cfg.Metrics.SetSource(f.Measure)
		member := fleet.NewMember{ID: "leader", Key: keyOf("leader")}
		f.apply(fleet.Command{Payload: fleet.Create{FleetID: "fleet", Created: 1, Voter: member}})
		go f.Loop(t.Context())
		f.elect()
		test(t, f)
	})
}

func keyOf(id string) identity.PublicKey {
	return identity.NewPrivateKey(sha256.Sum256([]byte(id))).Public()
}

func (f *testFleet) ID() string            { return "leader" }
func (f *testFleet) LeaderID() string      { return "leader" }
func (f *testFleet) Connected(string) bool { return true }

func (f *testFleet) Absence(fleet.Member) time.Duration { return 0 }
func (f *testFleet) Describe() api.View                 { return api.View{Mode: "voter", Leads: true} }
func (f *testFleet) NotLeader() error                   { return errors.New("not the leader") }

func (f *testFleet) DiskFailed(_ context.Context, cause, _ string) error { return errors.New(cause) }
func (f *testFleet) Status() wire.QueryAnswer                            { return wire.QueryAnswer{} }

func (f *testFleet) Values(context.Context, api.ValuesRequest) (api.StoredAnswer, error) {
	return api.StoredAnswer{}, errors.ErrUnsupported
}

func (f *testFleet) View() *fleet.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.View()
}

func (f *testFleet) Propose(_ context.Context, c fleet.Command) error {
	if f.failCommits.Load() {
		return errors.New("no majority")
	}
	time.Sleep(time.Duration(f.commitTime.Load()))
	f.commitTimes.Store(time.Now().UnixNano(), true)
	defer f.Changed()
	f.mu.Lock()
	defer f.mu.Unlock()
	if result := must(f.state.Apply(c.Encode())); result.Err != "" {
		return errors.New(result.Err)
	}
	return nil
}

func (f *testFleet) Call(ctx context.Context, id string, _ wire.Method, payload []byte) ([]byte, error) {
	o := must(wire.DecodeDocument[order](payload))
	if id == f.ID() && o.Order == "helper-version" {
		version, err := f.ReadHelperVersion(ctx, api.None{})
		return encode(version), err
	}
	if o.Order == "configure" {
		time.Sleep(time.Duration(f.answerTime.Load()))
	} else {
		time.Sleep(time.Duration(f.roundTrip.Load()))
	}
	answer, err := f.serve(id, o)
	if errors.Is(err, errHang) {
		<-ctx.Done()
	}
	return encode(answer), err
}

// order is what the machines in memory read of the leader's orders.
type order struct {
	Order   string
	Request api.Step[wire.ConfigureBody]
}

func (f *testFleet) serve(id string, o order) (any, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.machines[id]
	bootID := strings.Repeat("0", 32)
	switch {
	case id == "leader":
		return wire.QueryAnswer{BootID: bootID}, nil
	case m.faults[o.Order] != nil:
		return nil, m.faults[o.Order]
	case o.Order == "query":
		return wire.QueryAnswer{Wants: m.digest == "", ConfigDigest: m.digest, BootID: bootID}, nil
	case o.Order == "inventory":
		m.described++
	case o.Order == "csr":
		return m.request, nil
	case o.Order == "configure" && !o.Request.Body.DryRun:
		m.configured++
		m.digest = fmt.Sprintf("%x", sha256.Sum256(encode(o.Request.Body)))
	}
	return wire.ConfigureAnswer{Digest: m.digest, Changes: &wire.AnswerChanges{}}, nil
}

// elect ends the current term, and starts the next.
func (f *testFleet) elect() {
	f.endTerm()
	synctest.Wait()
	var term context.Context
	term, f.endTerm = context.WithCancel(f.t.Context())
	f.failCommits.Store(false)
	go f.Lead(term)
	synctest.Wait()
}

func (f *testFleet) apply(c fleet.Command) { equal(f.t, f.Propose(f.t.Context(), c), nil) }

func (f *testFleet) join(id string) {
	f.mu.Lock()
	f.machines[id] = &machine{request: newCSR(id, x509.CertificateRequest{})}
	f.mu.Unlock()
	member := fleet.NewMember{ID: id, Key: keyOf(id), Format: fleet.Format}
	f.apply(fleet.Command{Payload: fleet.Approve{Member: member}, At: 1})
	f.apply(fleet.Command{Payload: fleet.Announce{ID: id, Format: fleet.Format}})
}

// fail replaces a machine's faults with one.
func (f *testFleet) fail(id, step string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.machines[id].faults = map[string]error{step: err}
}

func (f *testFleet) announce(id string) {
	f.Announced(id, wire.Announce{Agent: wire.QueryAnswer{Wants: true, Component: wire.ComponentProvision}})
	synctest.Wait()
}

// do calls a handler as the leader's administrator. It must succeed.
func do[In, Out any](f *testFleet, handler func(context.Context, api.Sender, In) (Out, error), request In) Out {
	synctest.Wait()
	return must(handler(f.t.Context(), api.Sender{Key: keyOf("leader"), Local: true}, request))
}

// expect checks a machine's state, and how often it was configured.
func (f *testFleet) expect(id string, state queue.State, configured int) api.QueueEntry {
	f.t.Helper()
	entry := do(f, f.ShowQueue, api.MachineRef{ID: id}).Entry
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := f.machines[id].configured; entry.State != state || got != configured {
		f.t.Fatalf("got %+v, configured %d times; want %s, %d times", entry, got, state, configured)
	}
	return entry
}

// metrics checks lines of /metrics, given without their common prefix.
func (f *testFleet) metrics(lines ...string) {
	f.t.Helper()
	synctest.Wait()
	out := httptest.NewRecorder()
	f.cfg.Metrics.Handler().ServeHTTP(out, httptest.NewRequest("GET", "/", nil))
	for _, line := range lines {
		if !strings.Contains(out.Body.String(), "\npace_provision_"+line+"\n") {
			f.t.Errorf("the metrics lack %s", line)
		}
	}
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
		t.Fatalf("%s is %v, want %v", callsite.Argument(0, 2), got, want)
	}
}

// noRollout is the rollout of a fleet without a bundle, of which a job needs nothing else.
type noRollout struct{ Rollout }

func (noRollout) JobsEnded() {}
