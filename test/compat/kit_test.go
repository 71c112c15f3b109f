// Package compat checks that this version reads what earlier versions wrote. See docs/install/upgrade.md.
//
// The nodes run in the simulator, so their addresses, names and dates are the same in every year and on every machine.
package compat

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/cli/local"
	"pace-node/internal/executor/trust"
	"pace-node/internal/fleet"
	"pace-node/internal/format/signed"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/node"
	"pace-node/internal/planner"
	"pace-node/internal/rollout/upload"
	"pace-node/test/bundletest"
	"pace-node/test/sim"
)

func TestMain(m *testing.M) { sim.Main(m) }

// The files in a version's folder, besides machineFiles.
const (
	backupFile      = "backup"
	bundleFile      = "bundle"
	inviteFile      = "invite"
	workstationFile = "workstation.json"
	shownFile       = "shown.json"
)

// machineFiles are the state directories of the simulation's first machines.
var machineFiles = []string{"voter-1.zip", "voter-2.zip", "learner.zip"}

// The frozen data holds these values, so they can never change.
const (
	passphrase      = "a public test passphrase"
	secretName      = "password"
	secretValue     = "a-public-test-secret"
	commandID       = "FROZENCOMMANDFROZENCOMMAND"
	workstationHost = "root@m00"
	workstationKey  = "/home/ops/.ssh/ops"

	appliedBundle = "applied" // all machines have it
	nextBundle    = "next"    // is in bundleFile
)

// brokenBundle names a bundle whose apply fails.
const brokenBundle = "broken"

// patience is virtual time.
const patience = 10 * time.Minute

// site is a simulation whose machines record the bundles that they apply.
type site struct {
	*sim.Sim
	voter, secondVoter, learner *sim.Machine

	folder string // of one version
	key    bundletest.Key

	mu      sync.Mutex
	applies map[string][]string // by machine name; see applied
}

// newSite adds the fleet's machines without starting them.
func newSite(base *sim.Sim, folder string) *site {
	s := &site{Sim: base, folder: folder, applies: map[string][]string{}}
	s.key = s.testKey("ops")

	var forVoters []sim.Option
	if s.hasHelper() {
		forVoters = append(forVoters, s.installHelper())
	}
	s.voter = s.add(forVoters...)
	s.secondVoter = s.add(forVoters...)
	s.learner = s.add()
	return s
}

// hasHelper is false for the first version's folder, which was frozen without one.
func (s *site) hasHelper() bool { return filepath.Base(s.folder) != "0.1.0" }

// testKey returns a signing key that anybody can derive from its name.
func (s *site) testKey(name string) bundletest.Key {
	seed := sha256.Sum256([]byte("public test key of " + name))
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:]))
	s.Must(err)
	return bundletest.Key{Signer: signer, Public: signed.Key{PublicKey: signer.PublicKey(), Comment: name}}
}

func (s *site) add(options ...sim.Option) *sim.Machine {
	recordApplies := func(c *node.Config) {
		name := c.Settings.Name
		c.Bundles.Exec = func(_ context.Context, script string, env []string, _ io.Writer) error {
			return s.apply(name, script, env)
		}
	}
	return s.New(append([]sim.Option{sim.Provisioner, recordApplies}, options...)...)
}

// apply stands in for a bundle's script. It reads a file of the bundle, and the secret.
func (s *site) apply(machine, script string, env []string) error {
	name, err := os.ReadFile(filepath.Join(filepath.Dir(script), "files", "name"))
	if err != nil {
		return err
	}

	seen := string(name)
	for _, variable := range env {
		if folder, ok := strings.CutPrefix(variable, "PACE_PROVISIONED="); ok {
			if value, err := os.ReadFile(filepath.Join(folder, "secrets", secretName)); err == nil {
				seen += "+" + string(value)
			}
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.applies[machine] = append(s.applies[machine], seen)
	if string(name) == brokenBundle {
		return errors.New("it is broken")
	}
	return nil
}

// applied returns the name of each bundle that m has run, as withSecret returns it if m had the secret.
func (s *site) applied(m *sim.Machine) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.applies[m.Name])
}

func withSecret(bundleName string) string { return bundleName + "+" + secretValue }

// lastApplied checks the last entry of applied.
func (s *site) lastApplied(m *sim.Machine, want string) sim.Check {
	return func() bool {
		applied := s.applied(m)
		return len(applied) > 0 && applied[len(applied)-1] == want
	}
}

// upToDate checks that the first voter shows the machines as up to date.
func (s *site) upToDate(machines ...*sim.Machine) sim.Check {
	return func() bool {
		return !slices.ContainsFunc(machines, func(m *sim.Machine) bool {
			return s.voter.StatusOf(m).Configuration != planner.UpToDate
		})
	}
}

// largeFile is just too large for a bundle's archive, so it is stored as one piece.
var largeFile = strings.Repeat("x", signed.MaxSmallFile+1)

func bundleFiles(name string) map[string]string {
	return map[string]string{
		"apply": "#!/bin/sh\n", "apply.ps1": "exit 0\n", "files/name": name, "files/large": largeFile,
	}
}

// push uploads a bundle file to the first voter. The learner goes first.
func (s *site) push(file []byte) {
	s.Helper()
	policy := fleet.Policy{Canary: s.learner.ID(), Soak: time.Second, MaxFailures: 2}
	readPiece := func(signed.Piece) ([]byte, error) { return []byte(largeFile), nil }
	s.Must(upload.Push{File: file, Policy: policy, ReadPiece: readPiece}.Send(s.Context(), s.voter.API().AsAdmin))
}

// lead makes the first voter the leader.
func (s *site) lead() {
	s.Helper()
	if leader := s.Leader(s.voter, s.secondVoter); leader != s.voter {
		leader.HandOver(s.voter)
	}
}

// followRecovery tells the learner to follow the first voter into a new epoch.
func (s *site) followRecovery() {
	s.Helper()
	s.Allow("fleet-recovered-elsewhere", "provisioning-paused")
	s.Must(s.learner.Follow(s.voter, s.voter.Endpoint()))
	s.Must(s.voter.Confirm(s.key))
	s.Must(s.voter.Resume())
	s.Within(patience, s.learner.Follows(s.voter))
}

func (s *site) label(m *sim.Machine, key, value string) {
	s.Helper()
	change := bundletest.LabelChange(s.voter.FleetID(), m.ID(), time.Now().Unix(), m.ID(), key+"="+value)
	sim.Ask(s.voter, api.Label, api.LabelRequest{Signed: s.key.Labels(s.T, change)})
}

func (s *site) trust(m *sim.Machine) *sim.Machine {
	s.Must(trust.Locate(m.Dir).Trust(s.Context(), s.key.Public))
	return m
}

// noService is a system without a service account.
type noService struct{ host.Host }

func (noService) Account() (uid, gid int, ok bool) { return 0, 0, false }
func (noService) Unprivileged() bool               { return false }

// pacectl returns what runs the commands backup, restore and join on m.
func pacectl(m *sim.Machine) *local.Machine {
	return local.New(noService{}, config.Config{StateDir: m.Dir, Name: m.Name})
}

// emptyWorkstation gives the test its own configuration folder, and returns the path of the workstation's file.
func (s *site) emptyWorkstation() string {
	home := s.TempDir()
	for _, variable := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		s.Setenv(variable, home)
	}
	folder, err := os.UserConfigDir()
	s.Must(err)
	return filepath.Join(folder, "pace-node", workstationFile)
}

func (s *site) path(name string) string { return filepath.Join(s.folder, name) }

func (s *site) read(name string) []byte {
	s.Helper()
	data, err := os.ReadFile(s.path(name))
	s.Must(err)
	return data
}

func (s *site) write(name string, data []byte) {
	s.Helper()
	s.Must(os.WriteFile(s.path(name), data, 0o644))
}

func (s *site) writeDisk(name string, disk sim.Disk) {
	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	for _, path := range slices.Sorted(maps.Keys(disk)) {
		file, err := archive.Create(path)
		s.Must(err)
		_, err = file.Write(disk[path])
		s.Must(err)
	}
	s.Must(archive.Close())
	s.write(name, packed.Bytes())
}

func (s *site) readDisk(name string) sim.Disk {
	archive, err := zip.OpenReader(s.path(name))
	s.Must(err)
	defer archive.Close()

	disk := sim.Disk{}
	for _, file := range archive.File {
		disk[file.Name], err = fs.ReadFile(archive, file.Name)
		s.Must(err)
	}
	return disk
}

// lacks returns the first part of the decoded JSON old that today does not have, or "". today may have more.
func lacks(today, old any) string {
	switch old := old.(type) {
	case map[string]any:
		fields, _ := today.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(old)) {
			if part := lacks(fields[name], old[name]); part != "" {
				return name + ": " + part
			}
		}
	case []any:
		list, _ := today.([]any)
		for _, entry := range old {
			if !slices.ContainsFunc(list, func(candidate any) bool { return lacks(candidate, entry) == "" }) {
				return fmt.Sprintf("%s, among %.3000s", sim.JSON(entry), sim.JSON(list))
			}
		}
	default:
		if today != old {
			return fmt.Sprintf("%s, which is now %s", sim.JSON(old), sim.JSON(today))
		}
	}
	return ""
}
