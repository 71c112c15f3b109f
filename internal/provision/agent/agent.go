// Package agent is a machine's side of provisioning. It reports whether the machine needs a configuration, and runs the
// steps that the leader sends. Here, a configuration is the files and settings that the fleet's helper program
// returned for this machine. It is never executed.
//
// Each step must present a lease, which is a fencing token from the machine's answer to Query. The machine replaces
// the lease with each configuration, so a delayed request cannot overwrite newer work.
//
// After a failure or a crash, the machine has the whole old configuration or the whole new one. Settings, keys and file
// contents never appear in logs or errors.
package agent

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/metrics"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

const (
	// checkGap is the minimum time between two checks of the stored files. The leader's periodic queries are further
	// apart, so each of them causes a check.
	checkGap = 30 * time.Second
	// recheckAfter confirms damage. Safety needs it, because one look could catch a program in the middle of a write.
	recheckAfter = time.Second
)

// Node is what an Agent needs from its node. Any goroutine may call the methods.
type Node interface {
	ID() string
	View() *fleet.View
	// RefusesWork returns why this machine takes no work from its fleet, or "".
	RefusesWork() string
}

// Config configures an Agent. Only Always is optional.
type Config struct {
	Node       Node
	Dir        string // created if it is missing
	Always     bool   // ask for a configuration at every start
	Component  string // from --provision-component; the leader ignores startup events of other components
	Name       func() string
	Upgradable func() bool      // reports whether this machine accepts bundles
	Shutdown   func(msg string) // stops the node once the answer is sent; must not block
	Metrics    *metrics.Registry
	Logger     *slog.Logger
	Failpoint  func(string) // called at each failpoint, for crash tests
}

// Agent configures this machine. It is safe for concurrent use.
type Agent struct {
	cfg    Config
	node   Node
	log    *limit.Log
	store  store
	bootID string // new at each start of the node, not only at a reboot

	// disk is a lock that a waiter can give up on: send to lock it, and receive to unlock it.
	// It guards the folder and the next three fields.
	disk    chan struct{}
	closed  bool
	checked time.Time // when the files were last compared with their manifest
	request signedRequest

	mu         sync.Mutex
	current    manifest // zero if it is missing or invalid
	damage     error    // why there is no usable configuration
	configured bool     // a configuration was installed since this node started
	writing    bool
	token      string // the random part of the lease

	installed chan struct{} // closed and replaced, under mu, after each install
}

// Open reads the folder, and completes a change that a crash interrupted.
// A damaged configuration is not an error, because provisioning replaces it.
func Open(cfg Config) (*Agent, error) {
	a := &Agent{
		cfg:     cfg,
		node:    cfg.Node,
		log:     limit.NewLog(cfg.Logger),
		store:   store{dir: cfg.Dir, failpoint: cfg.Failpoint, inPlace: make(chan struct{}, 1)},
		bootID:  randomID(),
		token:   randomID(),
		disk:    make(chan struct{}, 1),
		checked: time.Now(),

		installed: make(chan struct{}),
	}
	if err := a.store.prepare(); err != nil {
		return nil, fmt.Errorf("cannot use the folder %s: %w; fix its permissions, or move it away", cfg.Dir, err)
	}

	a.current, a.damage = a.store.verify(currentDir)
	if a.damage != nil && !errors.Is(a.damage, fs.ErrNotExist) {
		a.warnDamaged(a.damage)
	}
	return a, nil
}

// Close waits for a running step, and refuses all later ones.
func (a *Agent) Close() {
	a.disk <- struct{}{}
	a.closed = true
	<-a.disk
}

// Status reports whether this machine wants provisioning. It does not read the disk.
func (a *Agent) Status() wire.QueryAnswer {
	refusal := a.node.RefusesWork()
	fleetID := a.node.View().FleetID()

	a.mu.Lock()
	defer a.mu.Unlock()
	isOurs := a.current.FleetID == fleetID
	status := wire.QueryAnswer{
		Component: a.cfg.Component, BootID: a.bootID, Busy: a.writing, HasCA: isOurs && a.current.has(caFile),
		WithInventory: isOurs && a.current.WithInventory, OnlyRow: isOurs && a.current.OnlyRow,
	}
	if a.damage == nil {
		status.ConfigDigest = a.current.Digest
		status.Certified = isOurs && a.current.has(certificateFile)
	}
	if refusal != "" {
		status.Exempt = true
		status.Why = refusal
	} else {
		status.Why = a.whyWanted(fleetID)
		status.Wants = status.Why != ""
	}
	return status
}

// whyWanted returns why this machine wants a configuration, or "". The caller holds mu.
func (a *Agent) whyWanted(fleetID string) string {
	switch {
	case errors.Is(a.damage, fs.ErrNotExist):
		return "it has no configuration"
	case a.damage != nil:
		return "its configuration is damaged: " + wire.Printable(a.damage.Error())
	case a.current.FleetID == deleted:
		return "its configuration was deleted when it left a fleet"
	case a.current.FleetID != fleetID:
		return "its configuration is from another fleet"
	case a.cfg.Always && !a.configured:
		return "it runs with --provision-mode=always"
	}
	return ""
}

// Query returns the Status with a lease. It first checks the stored files for damage.
// The leader queries periodically, so the agent needs no timer of its own for that check.
func (a *Agent) Query(context.Context, api.None) (wire.QueryAnswer, error) {
	select {
	case a.disk <- struct{}{}:
		a.checkFiles()
		<-a.disk
	default: // A step is using the folder, and a query must not wait for it.
	}

	status := a.Status()
	status.Lease = a.lease(a.node.View())
	status.ClockMS = time.Now().UnixMilli()
	return status, nil
}

// lease returns the only lease that is valid now.
// It changes with the token, with the fleet, and with the epoch, which counts the fleet's recoveries.
func (a *Agent) lease(v *fleet.View) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return fmt.Sprintf("%s-%d-%s", v.FleetID(), v.Epoch(), a.token)
}

// checkFiles compares the stored files with their manifest, at most once per checkGap. The caller holds a.disk.
func (a *Agent) checkFiles() {
	if time.Since(a.checked) < checkGap {
		return
	}

	onDisk, damage := a.store.verify(currentDir)
	if damage != nil && !a.isDamaged() {
		time.Sleep(recheckAfter)
		onDisk, damage = a.store.verify(currentDir)
	}
	a.checked = time.Now()

	a.mu.Lock()
	defer a.mu.Unlock()
	if damage != nil && a.damage == nil {
		a.warnDamaged(damage)
	}
	a.current = onDisk
	a.damage = damage
}

func (a *Agent) isDamaged() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.damage != nil
}

// LockFiles keeps the current configuration in place until unlock is called. It fails only if ctx ends.
// Without it, a reader can find no configuration, or files from two. It waits for a swap, but not for other writes.
func (a *Agent) LockFiles(ctx context.Context) (unlock func(), err error) {
	select {
	case a.store.inPlace <- struct{}{}:
		return func() { <-a.store.inPlace }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (a *Agent) warnDamaged(err error) {
	a.cfg.Logger.Warn("The configuration on disk was changed or removed. Requesting it again", "why", err.Error())
}

// step runs work, unless the lease is invalid or this machine takes no work. Steps run one at a time.
// work gets the id of the fleet that the lease is for.
func (a *Agent) step(ctx context.Context, name, lease string, work func(fleetID string) error) error {
	select {
	case a.disk <- struct{}{}:
		defer func() { <-a.disk }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if a.closed {
		return api.Busy("this node is stopping", "")
	}
	if why := a.node.RefusesWork(); why != "" {
		return api.Refuse("this machine takes no work: "+why, "")
	}
	view := a.node.View()
	if lease != a.lease(view) {
		a.cfg.Metrics.Add(metrics.LeasesRefused, 1)
		return wire.NewError(wire.CodeLeaseRefused, "the lease has expired",
			"If this continues, run on that machine: sudo pacectl status")
	}

	if err := work(view.FleetID()); err != nil {
		text := wire.Printable(err.Error())
		a.log.Warn("step", "Cannot run the step "+name+": "+text, "event", "step-failed", "step", name)
		return &wire.Error{Code: wire.CodeRefusedByRule, Text: text}
	}
	return nil
}

// Inventory describes this machine to the fleet's helper.
func (a *Agent) Inventory(ctx context.Context, s api.Step[api.None]) (inventory json.RawMessage, err error) {
	err = a.step(ctx, api.OrderInventory.Name(), s.Lease, func(string) (err error) {
		inventory, err = json.Marshal(a.inventory())
		return err
	})
	return inventory, err
}

// RequestCertificate returns a certificate request, for the fleet's helper to sign.
func (a *Agent) RequestCertificate(ctx context.Context, s api.Step[api.None]) (answer wire.CSRAnswer, err error) {
	err = a.step(ctx, api.OrderCSR.Name(), s.Lease, func(string) (err error) {
		answer, err = a.certificateRequest()
		return err
	})
	return answer, err
}

// Shutdown stops this node, because the fleet's helper has asked for that.
func (a *Agent) Shutdown(ctx context.Context, s api.Step[wire.ShutdownBody]) (api.None, error) {
	return api.None{}, a.step(ctx, api.OrderShutdown.Name(), s.Lease, func(string) error {
		a.cfg.Shutdown(s.Body.Msg)
		return nil
	})
}

// Configure validates the helper's answer, and installs it as this machine's configuration.
func (a *Agent) Configure(ctx context.Context, s api.Step[wire.ConfigureBody]) (wire.ConfigureAnswer, error) {
	var answer wire.ConfigureAnswer
	err := a.step(ctx, api.OrderConfigure.Name(), s.Lease, func(fleetID string) (err error) {
		answer, err = a.configure(ctx, fleetID, &s.Body)
		return err
	})
	return answer, err
}

func (a *Agent) configure(ctx context.Context, fleetID string, body *wire.ConfigureBody) (wire.ConfigureAnswer, error) {
	// A certificate without a key is for a key that this machine has created, and that the helper never saw.
	if body.Certificate != "" && body.Key == "" {
		body.Key = a.store.keyFor(body.Certificate)
	}
	files, err := plan(body) // validates body, and turns it into files without writing them
	if err != nil {
		return wire.ConfigureAnswer{}, err
	}

	next := newManifest(fleetID, files)
	next.WithInventory = body.WithInventory
	next.OnlyRow = body.OnlyRow
	changes := a.changes(next, files)
	answer := wire.ConfigureAnswer{Digest: next.Digest, Same: isSame(changes)}
	if body.DryRun {
		answer.Changes = shorten(changes)
		return answer, nil
	}

	if err := a.install(ctx, next, files); err != nil {
		return wire.ConfigureAnswer{},
			fmt.Errorf("cannot write the configuration: %w; check the free disk space and permissions", err)
	}
	// The digest would confirm a guessed password, and on Windows every account can read the log.
	a.cfg.Logger.Info("New values stored", "event", "configured")
	return answer, nil
}

// install writes a configuration. The caller holds a.disk.
// It does not hold a.mu while it writes, so that Status answers even on a slow disk.
func (a *Agent) install(ctx context.Context, next manifest, files []file) error {
	a.mu.Lock()
	a.token = randomID() // A new fencing token keeps a delayed request from overwriting the result.
	a.writing = true
	a.mu.Unlock()

	err := a.store.install(ctx, next, files)
	if err != nil {
		a.request = signedRequest{} // The next request must first find out which key is installed.
	} else if next.has(keyFile) {
		a.store.dropRequestKey() // If the key of the certificate request is now installed, delete its spare copy.
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.writing = false
	if err != nil {
		return err
	}
	a.current = next
	a.damage = nil
	a.configured = true
	close(a.installed)
	a.installed = make(chan struct{})
	return nil
}

// randomID returns 32 hex digits.
func randomID() string {
	var b [16]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
