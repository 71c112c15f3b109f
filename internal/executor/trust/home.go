// Package trust is what a machine believes, and why: its trusted keys, its fleet and id, its labels, and how new a
// bundle must be. It decides whether something signed is for this machine. It runs no script.
//
// The machine's administrator changes these records through a Home. The fleet can change them only through a Verifier,
// which asks for a trusted signature.
package trust

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"

	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
)

// Under systemd, the node has no privileges. A second service, the root unit, verifies and runs bundles as root.
// systemd starts the root unit when the node connects to its socket.

// Home is where a machine keeps its trusted keys and unpacked bundles.
type Home struct {
	KeysFile string // one public SSH key per line; a line may limit its key to machines with certain labels
	Dir      string // has the unpacked bundles, and the state of attempts and commands
	RootUnit bool   // the root unit runs the bundles, so KeysFile and Dir belong to root
	Socket   string // the path of the root unit's socket; "" without a root unit
}

// The systemd units that run bundles as root. They start only if RootKeysFile exists.
const (
	SocketUnit   = "pace-node-bundle.socket"
	ServiceUnit  = "pace-node-bundle.service"
	RootKeysFile = "/etc/pace-node/trusted-keys"
)

// RootDir is the Home.Dir of the root unit.
const RootDir = "/var/lib/pace-node-bundle"

// RootHome is the Home of the root unit.
var RootHome = Home{
	KeysFile: RootKeysFile,
	Dir:      RootDir,
	RootUnit: true,
	Socket:   "/run/pace-node-bundle.sock",
}

// Locate returns the Home of the node with that state directory. The systemd service uses the root unit.
// Any other node keeps keys and bundles in its state directory and runs bundles under its own account.
func Locate(stateDir string) Home {
	if usesRootUnit(stateDir) {
		return RootHome
	}
	if abs, err := filepath.Abs(stateDir); err == nil {
		stateDir = abs
	}
	return Home{
		KeysFile: filepath.Join(stateDir, terms.TrustedKeysFile),
		Dir:      filepath.Join(stateDir, terms.BundleDir),
	}
}

// WriteJSON durably replaces a file in Home.Dir.
func (h Home) WriteJSON(name string, content any) error {
	if err := durable.MakeFolder(h.Dir); err != nil {
		return err
	}
	return durable.WriteJSON(filepath.Join(h.Dir, name), content, 0o600)
}

// removeIfAllowed deletes one of the executor's records. It is no error if the record is missing, or access is denied.
func removeIfAllowed(path string) error {
	err := durable.Remove(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}

// Verifier checks what the node hands to the executor, and records what it has accepted. It is safe for concurrent use.
// A Home must not have two Verifiers at once.
type Verifier struct {
	Home
	Log *slog.Logger

	identifying sync.Mutex // held during CheckIdentity
	following   sync.Mutex // held during FollowSigners
	labeling    sync.Mutex // held during AcceptLabels
}

// Claim is what the node says about this machine. The node may be hacked, so a Verifier checks it.
type Claim struct {
	Identity
	Name         string   // the machine's
	LabelChanges []string // signed documents, oldest first
}
