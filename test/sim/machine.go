package sim

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/formation"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/node"
	"pace-node/internal/util/async"
	"pace-node/test/netsim"
)

// Machine is a simulated machine. Its name, address and state directory survive restarts.
type Machine struct {
	Node // the latest node; its ID, Key and View remain after Stop
	Name string
	Dir  string
	Addr netip.Addr   // change it only while the machine is stopped
	Port *netsim.Port // the discovery sockets

	sim     *Sim
	options []Option
	running atomic.Bool

	noAddress   atomic.Bool
	linkChanged async.Signal
	fault       atomic.Pointer[DiskFault]
	logDelay    atomic.Int64 // nanoseconds
}

// An Option changes a node's configuration.
type Option func(*node.Config)

// Defaults changes nothing. Pass it to Start to drop a machine's earlier options.
func Defaults(*node.Config) {}

// Provisioner gives a machine a configuration to hand out.
func Provisioner(c *node.Config) { c.Settings.Provision.Default = `{"configuration":{"a":"b"}}` }

// DefaultAnswer sets --provision-default.
func DefaultAnswer(value string) Option {
	return func(c *node.Config) { c.Settings.Provision.Default = value }
}

// Helper sets --provision-helper.
func Helper(command string) Option {
	return func(c *node.Config) { c.Settings.Provision.Helper = command }
}

// ProvisionMode sets --provision-mode.
func ProvisionMode(mode config.ProvisionMode) Option {
	return func(c *node.Config) { c.Settings.Provision.Mode = mode }
}

// Named sets --name.
func Named(name string) Option { return func(c *node.Config) { c.Settings.Name = name } }

// Seed sets --fleet-seed.
func Seed(endpoint string) Option {
	return func(c *node.Config) { c.Settings.FleetSeeds = []string{endpoint} }
}

// Pin sets --fleet-id.
func Pin(fleetID string, keys ...identity.PublicKey) Option {
	pin := &formation.Pin{FleetID: fleetID, Keys: keys}
	return func(c *node.Config) { c.Settings.FleetID = pin.String() }
}

// LongAgo is a valid founding time before that of any other fleet.
var LongAgo = time.Date(2026, 1, 1, 0, 0, 1, 0, time.UTC)

// FoundedAt sets the founding time of a new machine's own fleet.
func FoundedAt(at time.Time) Option {
	return func(c *node.Config) { c.FirstStart.Entropy, c.FirstStart.Now = c.Entropy, at }
}

// PosingAs gives a new machine's own fleet the id of another fleet, and makes it the oldest.
func PosingAs(fleetID string) Option { return posing(fleetID, "") }

// WithFleetSecretOf is PosingAs for an impostor that knows the secret of m's fleet, as a former member does.
func WithFleetSecretOf(m *Machine) Option {
	record := m.API().Env.Dir.Record()
	return posing(record.FleetID, record.FleetSecret)
}

func posing(fleetID, secret string) Option {
	return func(c *node.Config) {
		dir, err := statedir.Open(c.Settings.StateDir, c.State)
		if err != nil {
			panic(err)
		}
		defer dir.Close()

		record, _, err := dir.Load(statedir.FirstStart{Entropy: c.Entropy, Now: LongAgo})
		if err != nil {
			panic(err)
		}
		record.FleetID = fleetID
		record.FleetSecret = secret
		if err := dir.Save(record); err != nil {
			panic(err)
		}
	}
}

// At calls f whenever the node reaches a failpoint. The test fails if it never does.
func (s *Sim) At(failpoint string, f func()) Option {
	var reached atomic.Bool
	s.Cleanup(func() {
		if !reached.Load() {
			s.Errorf("failpoint %s was never reached", failpoint)
		}
	})
	return func(c *node.Config) {
		c.Failpoint = func(name string) {
			if name == failpoint {
				reached.Store(true)
				f()
			}
		}
	}
}

// New adds a machine without starting it.
func (s *Sim) New(options ...Option) *Machine {
	name := fmt.Sprintf("m%02d", len(s.Machines))
	m := &Machine{Name: name, Dir: filepath.Join(s.dir, name), Addr: Addr(len(s.Machines)), sim: s, options: options}
	m.linkChanged = make(async.Signal, 1)
	s.Machines = append(s.Machines, m)
	return m
}

// Start adds a machine and starts it.
func (s *Sim) Start(options ...Option) *Machine {
	s.Helper()
	return s.New(options...).Start()
}

// Founder starts a machine whose fleet is older than those of all later machines.
func (s *Sim) Founder(options ...Option) *Machine {
	s.Helper()
	m := s.Start(options...)
	time.Sleep(2 * time.Second)
	return m
}

// Pair starts a fleet of a voter and a learner. The options are the voter's.
func (s *Sim) Pair(options ...Option) (voter, learner *Machine) {
	s.Helper()
	voter = s.Founder(options...)
	return voter, voter.AddLearner()
}

// ThreeVoters starts a fleet of three voters. The first one leads.
func (s *Sim) ThreeVoters(options ...Option) (a, b, c *Machine) {
	s.Helper()
	a = s.Founder(options...)
	b, c = a.AddVoter(options...), a.AddVoter(options...)
	s.Soon(Agree(a, b, c))
	return a, b, c
}

// Running returns the machines that are running.
func (s *Sim) Running() []*Machine {
	return slices.DeleteFunc(slices.Clone(s.Machines), func(m *Machine) bool { return !m.Running() })
}

// Leader waits until one of the machines leads and the voters among them know it.
func (s *Sim) Leader(among ...*Machine) (leader *Machine) {
	s.Helper()
	s.Within(15*time.Second, func() bool {
		i := slices.IndexFunc(among, (*Machine).Leads)
		if i < 0 {
			return false
		}
		leader = among[i]
		return !slices.ContainsFunc(among, func(m *Machine) bool {
			return m.Mode() == formation.Voter && !m.LedBy(leader)()
		})
	})
	return leader
}

// Start starts the node. Options, if any, replace the machine's earlier options.
func (m *Machine) Start(options ...Option) *Machine {
	m.sim.Helper()
	if len(options) > 0 {
		m.options = options
	}
	m.sim.Must(m.TryStart())
	return m
}

// SetOptions replaces the options for the machine's next start.
func (m *Machine) SetOptions(options ...Option) { m.options = options }

// TryStart starts the node, or returns why it refuses to start.
func (m *Machine) TryStart() error {
	m.running.Store(true)
	n, err := node.Start(m.config())
	if err != nil {
		m.running.Store(false)
		return err
	}
	m.Node = Node{n}
	return nil
}

func (m *Machine) config() node.Config {
	m.sim.starts++
	var mu sync.Mutex
	source := rand.New(rand.NewPCG(m.sim.Seed, m.sim.starts))
	random := func() float64 {
		mu.Lock()
		defer mu.Unlock()
		return source.Float64()
	}

	handler := slog.NewTextHandler(m.sim.Log, &slog.HandlerOptions{Level: slog.LevelDebug})
	c := node.Config{
		Settings: config.Config{
			StateDir: m.Dir, Name: m.Name, Listen: ":6674", ListenRaft: ":6680", Discovery: ":6681",
			Provision: config.ProvisionConfig{
				Interval: time.Minute, Workers: 2, Queue: 1000, HelperTimeout: 10 * time.Second,
				Component: wire.ComponentProvision, Mode: config.ProvisionAuto,
			},
		},
		Logger:  slog.New(handler).With("on", m.Name),
		Network: network{m, m.Addr},
		State:   statedir.Options{DiskError: m.diskError},
		Random:  random,
		Entropy: func(b []byte) {
			for i := range b {
				b[i] = byte(256 * random())
			}
		},
		NoSync: true,
	}
	for _, option := range m.options {
		option(&c)
	}
	return c
}

// Running reports whether the machine is switched on.
func (m *Machine) Running() bool { return m.running.Load() }

// Stop shuts the node down cleanly.
func (m *Machine) Stop() {
	m.sim.Allow("consensus-leader-silent")
	m.Node.Stop()
	m.running.Store(false)
}

// Restart is Stop and Start.
func (m *Machine) Restart(options ...Option) {
	m.sim.Helper()
	m.Stop()
	m.Start(options...)
}

// Crash stops the node without a word to other machines.
func (m *Machine) Crash() {
	m.running.Store(false)
	m.Port.SetLink(false)
	m.sim.TCP.Vanish(m.Addr)

	// A node that loses its listener stops by itself. Waiting for its lock in Stop would freeze virtual time.
	select {
	case <-m.Done():
	case <-time.After(time.Minute):
	}
	m.Stop()
}
