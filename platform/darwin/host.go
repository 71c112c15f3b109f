//go:build unix

package darwin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/kardianos/service"

	"pace-node/internal/api/socket"
	"pace-node/internal/machine/host"
	"pace-node/internal/util/display"
)

// These must match the files in packaging/macos.
const (
	serviceName     = "io.pace.node"
	stateDir        = "/Library/Application Support/pace-node"
	packagedProgram = "/opt/pace-node/bin/pace-node"
	adminGroup      = "pace-admin"
	logFile         = "/var/log/pace-node.log"
)

// system implements host.Host, whose methods are documented there.
type system struct {
	host.Defaults
	host.Service
}

// New returns this machine's Host.
func New() host.Host {
	return system{Service: host.Service{
		Manager:     launchd{run: host.Run, checkProgram: host.CheckProgram},
		Settings:    host.EnvFile{Path: stateDir + "/pace-node.env", Mode: 0o600},
		DefaultName: serviceName,
		DefaultDir:  stateDir,
		Privileged:  os.Geteuid() == 0,

		DetachRestart:   true,
		DefaultSettings: launchd{}.defaultSettings,
	}}
}

func (l launchd) defaultSettings() map[string]string {
	if l.Package() == (host.Package{}) {
		return nil
	}
	return map[string]string{"PACE_STATE_DIR": stateDir, "PACE_DISCOVERY_REPLY_PORT": host.PackagedReplyPort}
}

func (s system) Unprivileged() bool { return !s.Privileged }

func (system) StateDir() string { return stateDir }

// AdminSocket puts the service's socket outside its private state directory, so that the group pace-admin can reach it.
func (system) AdminSocket(dir string) string {
	if filepath.Clean(dir) != stateDir {
		return ""
	}
	return socket.PackagedOnMac
}

func (system) UserStateDir() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home + stateDir // ~/Library/Application Support/pace-node
	}
	return ""
}

func (s system) StoredSettings() (map[string]host.Setting, error) {
	if s.Privileged {
		if err := checkSettingsFile(s.Settings.String()); err != nil {
			return nil, err
		}
	}

	settings, err := s.Service.StoredSettings()
	if errors.Is(err, fs.ErrPermission) && s.Unprivileged() {
		return nil, nil // Only root can open the folder, and a user's own node does not need it.
	}
	// The macOS firewall cannot limit the node to some networks. Ignoring this setting would open the node to all.
	if strings.TrimSpace(settings["PACE_FIREWALL_ALLOW"].Value) != "" {
		return nil, fmt.Errorf("PACE_FIREWALL_ALLOW is refused: %s. Remove it from %s", noAddressFilter, s.Settings)
	}
	return settings, err
}

// checkSettingsFile fails if another account controls the file or its folder.
//
// The node checks its state directory too, but only after it has read the settings. Planted settings could name another
// state directory, which passes that check. They could also name any program as the helper, which root would then run.
func checkSettingsFile(file string) error {
	for _, path := range []string{filepath.Dir(file), file} {
		info, err := os.Lstat(path)
		if err != nil {
			return nil // Reading the file reports any error that matters.
		}

		owner := int(info.Sys().(*syscall.Stat_t).Uid)
		if owner != os.Geteuid() || info.Mode()&0o022 != 0 { // 0o022: the group or others may write.
			return fmt.Errorf("others can change %s, and may have planted settings. Move it away: sudo mv %s %s",
				path, display.Argument(path), display.Argument(path+".foreign"))
		}
	}
	return nil
}

// RunService runs the node. As a daemon, it also rotates the log.
func (s system) RunService(run func(context.Context) error, _ func(error) int) error {
	if service.Interactive() { // launchd has not started this process.
		return host.RunUnderSignals(run)
	}
	if s.Privileged {
		startLogRotation(logFile)
	}
	return runDaemon(run)
}

// runDaemon runs the node under kardianos/service.
func runDaemon(run func(context.Context) error) error {
	node := &daemon{run: run}

	// RunWait makes the library wait until the node has ended. By default it waits only for a signal. The process
	// would then outlive a node that has failed, and launchd would never notice the failure.
	options := service.KeyValue{"RunWait": node.running.Wait}
	managed, err := service.New(node, &service.Config{Name: serviceName, Option: options})
	if err != nil {
		return err
	}
	return managed.Run()
}

// daemon implements service.Interface.
type daemon struct {
	run     func(context.Context) error
	running sync.WaitGroup
	err     error // the result of run
}

// Start runs the node in the background. RunWait replaces the library's signal handling, so the node handles signals.
func (d *daemon) Start(service.Service) error {
	d.running.Go(func() { d.err = host.RunUnderSignals(d.run) })
	return nil
}

// Stop has nothing to stop, because the library calls it only after RunWait has returned. It passes on run's result.
func (d *daemon) Stop(service.Service) error { return d.err }
