package linux

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"pace-node/internal/bundle"
	"pace-node/internal/host"
	"pace-node/internal/statedir"
	"pace-node/packaging"
)

var bundleUnits = map[string]string{
	bundle.SocketUnit:  packaging.BundleSocket,
	bundle.ServiceUnit: packaging.BundleService,
}

// writeBundleUnits installs the units that run bundles as root, and reports whether it changed one.
// It leaves a masked unit, or one that an administrator wrote, alone.
func (s *services) writeBundleUnits(program string) (changed bool, err error) {
	// The service must be able to read the trusted keys, whatever the umask.
	if keys := s.at(filepath.Dir(bundle.RootKeysFile)); os.Mkdir(keys, 0o755) == nil {
		if err := os.Chmod(keys, 0o755); err != nil {
			return false, err
		}
	}
	for name, text := range bundleUnits {
		path := filepath.Join(ownUnits, name)
		text = unitMark + "\n" + strings.Replace(text, "/usr/bin/pace-node", unitWord(program), 1)
		if old, err := os.ReadFile(s.at(path)); err == nil && (string(old) == text || !s.ours(path)) {
			continue
		}
		if err := statedir.WriteFileAtomic(s.at(path), []byte(text), unitMode, nil); err != nil {
			return changed, err
		}
		changed = true
	}
	return changed, nil
}

// removeBundleUnits removes the units that writeBundleUnits wrote.
func (s *services) removeBundleUnits() error {
	os.Remove(s.at(filepath.Dir(bundle.RootKeysFile))) // only if it is empty
	for name := range bundleUnits {
		if path := filepath.Join(ownUnits, name); s.ours(path) {
			if err := os.Remove(s.at(path)); err != nil {
				return err
			}
		}
	}
	return nil
}

// stopBundleSocket stops the socket, and with it the unit that runs bundles.
func (s *services) stopBundleSocket(ctx context.Context, o *host.Outcome) error {
	if r, err := s.systemctl(ctx, "is-active", "--quiet", bundle.SocketUnit); err != nil || r.Code != 0 {
		return err
	}
	if err := s.must(s.systemctl(ctx, "stop", bundle.SocketUnit)); err != nil {
		return fmt.Errorf("systemctl stop %s: %w", bundle.SocketUnit, err)
	}
	o.Change(bundle.SocketUnit + " is stopped")
	return nil
}
