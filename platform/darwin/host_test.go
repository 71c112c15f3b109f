//go:build unix

package darwin

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"
	"testing"

	"pace-node/internal/api/socket"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
)

// launchd restarts the daemon only if it exits with an error.
func TestDaemonEndsWithItsNode(t *testing.T) {
	failure := errors.New("the port is in use")
	if err := runDaemon(func(context.Context) error { return failure }); !errors.Is(err, failure) {
		t.Errorf("after a failure: %v", err)
	}

	err := runDaemon(func(ctx context.Context) error {
		err := syscall.Kill(os.Getpid(), syscall.SIGTERM)
		<-ctx.Done()
		return err
	})
	if err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}

// Only root can enter the state directory.
func TestOnlyTheServiceHasASocketForTheGroup(t *testing.T) {
	if got := New().AdminSocket(stateDir + "/"); got != socket.PackagedOnMac {
		t.Errorf("the service listens on %q", got)
	}
	if got := New().AdminSocket("/Users/alice" + stateDir); got != "" {
		t.Errorf("a user's node listens on %q", got)
	}
}

// Accepting the networks would leave the program open to all others.
func TestStoredFirewallAllowIsRefused(t *testing.T) {
	file := host.EnvFile{Path: t.TempDir() + "/pace-node.env", Mode: 0o600}
	mac := system{Settings: file}
	for networks, refused := range map[string]bool{"10.0.0.0/8": true, "": false} {
		if err := file.Write(map[string]string{"PACE_FIREWALL_ALLOW": networks}); err != nil {
			t.Fatal(err)
		}
		if _, _, err := config.Parse(nil, nil, mac.StoredSettings, nil); (err != nil) != refused {
			t.Errorf("with %q: %v", networks, err)
		}
	}
}

// The package takes its settings from a file that was written before the install.
func TestSettingsFileGivesSeedAndInvite(t *testing.T) {
	file := host.EnvFile{Path: t.TempDir() + "/pace-node.env"}
	if err := os.WriteFile(file.Path, []byte("PACE_FLEET_SEED=alder\nPACE_JOIN=pace1-x\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	mac := system{Settings: file}
	got, _, err := config.Parse(nil, nil, mac.StoredSettings, nil)
	if err != nil || got.Join != "pace1-x" || !slices.Equal(got.FleetSeeds, []string{"alder:6674"}) {
		t.Errorf("invite %q, seeds %q, %v", got.Join, got.FleetSeeds, err)
	}
}

func TestSettingsFileGivesProxyAndSSHPort(t *testing.T) {
	file := host.EnvFile{Path: t.TempDir() + "/pace-node.env"}
	const settings = "PACE_PROXY=http://kiosk:sesame$@proxy:3128\nPACE_SSH_PORT=22\n"
	if err := os.WriteFile(file.Path, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}

	mac := system{Settings: file}
	got, _, err := config.Parse(nil, nil, mac.StoredSettings, nil)
	if err != nil || got.SSHPort != 22 {
		t.Errorf("ssh port %d, %v", got.SSHPort, err)
	}
	if got.Proxy.Endpoint != "proxy:3128" || got.Proxy.Password() != "sesame$" {
		t.Errorf("proxy %v with the password %q", got.Proxy, got.Proxy.Password())
	}
}

func TestPlantedSettingsAreRefused(t *testing.T) {
	folder := t.TempDir()
	file := host.EnvFile{Path: folder + "/pace-node.env"}
	if err := os.WriteFile(file.Path, []byte("PACE_STATE_DIR=/var/safe\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	mac := system{Settings: file, Privileged: true}

	for _, modes := range []struct {
		folder, file os.FileMode
		safe         bool
	}{
		{folder: 0o755, file: 0o644, safe: true},
		{folder: 0o775, file: 0o600},
		{folder: 0o700, file: 0o666},
	} {
		if err := errors.Join(os.Chmod(folder, modes.folder), os.Chmod(file.Path, modes.file)); err != nil {
			t.Fatal(err)
		}
		if _, _, err := config.Parse(nil, nil, mac.StoredSettings, nil); (err == nil) != modes.safe {
			t.Errorf("folder %o, file %o: %v", modes.folder, modes.file, err)
		}
	}
}

func TestPackageFixesTheReplyPortWithoutASetting(t *testing.T) {
	manager := launchd{root: t.TempDir()}
	if _, err := host.UpdateFile(manager.root+packagedProgram+"-uninstall", "", 0o755); err != nil {
		t.Fatal(err)
	}
	file := host.EnvFile{Path: manager.root + "/pace-node.env"}
	mac := system{Settings: file, DefaultSettings: manager.defaultSettings}

	if got, _, err := config.Parse(nil, nil, mac.StoredSettings, nil); err != nil || got.DiscoveryReplyPort != 6682 {
		t.Errorf("reply port %d, %v", got.DiscoveryReplyPort, err)
	}
}
