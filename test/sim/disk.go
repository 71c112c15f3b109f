package sim

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/machine/statedir"
)

// Disk is the content of a state directory, by slash-separated path.
type Disk map[string][]byte

// Disk copies m's state directory.
func (m *Machine) Disk() Disk {
	disk, dir := Disk{}, os.DirFS(m.Dir)
	m.sim.Must(fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			disk[name], err = fs.ReadFile(dir, name)
		}
		return err
	}))
	return disk
}

// SetDisk replaces the state directory of a stopped machine.
func (m *Machine) SetDisk(disk Disk) *Machine {
	m.sim.Must(os.RemoveAll(m.Dir))
	m.sim.hasCopiedDisk = m.sim.hasCopiedDisk || len(disk) > 0
	for name, content := range disk {
		m.sim.WriteFile(m.Path(name), string(content))
	}
	return m
}

// A DiskFault lists what fails on a disk. It affects the record, the fleet's log and the free space.
type DiskFault []string

// The usual faults. The log has spare room, so it is the last to fail on a disk that fills up.
var (
	DiskFull     = DiskFault{"space", "file"}
	LogFull      = DiskFault{"space", "file", "log"}
	DiskReadOnly = DiskFault{"file", "log", "term", "vote"}
)

// BreakDisk gives m's disk a fault, also across restarts, until FixDisk.
func (m *Machine) BreakDisk(fault DiskFault) {
	m.sim.Allow("consensus-store-unwritable", "formation-move-refused")
	m.fault.Store(&fault)
}

// FixDisk ends the fault of m's disk.
func (m *Machine) FixDisk() { m.fault.Store(nil) }

// DiskBroken is true between BreakDisk and FixDisk.
func (m *Machine) DiskBroken() bool { return m.fault.Load() != nil }

// SlowLog makes each write to m's copy of the fleet's log take this long, and so each commit of a lone voter.
func (m *Machine) SlowLog(delay time.Duration) { m.logDelay.Store(int64(delay)) }

func (m *Machine) diskError(what string) error {
	if what == "log" {
		time.Sleep(time.Duration(m.logDelay.Load()))
	}
	if fault := m.fault.Load(); fault != nil && slices.Contains(*fault, what) {
		return syscall.ENOSPC
	}
	return nil
}

// Image stops the node, copies its state directory, and starts it again.
func (m *Machine) Image() Disk {
	m.Stop()
	defer m.Start()
	return m.Disk()
}

// Path returns the path of a file in m's state directory.
func (m *Machine) Path(name string) string { return filepath.Join(m.Dir, name) }

// Archived returns the names of what m has archived of a fleet.
func (m *Machine) Archived(fleetID string) string {
	paths, _ := fs.Glob(os.DirFS(m.Path(statedir.ArchiveDir)), fleetID+"*/*")
	return strings.Join(paths, " ")
}

// Manifest returns the manifest of m's configuration, or "" if it has none.
func (m *Machine) Manifest() string {
	content, _ := os.ReadFile(m.Path("provisioned/current/manifest.json"))
	return string(content)
}

// PrivateKey reads m's key from its disk.
func (m *Machine) PrivateKey() identity.PrivateKey {
	_, key, err := statedir.PeekKey(m.Dir)
	m.sim.Must(err)
	return key
}

// WriteFile writes a private file and returns its path.
func (s *Sim) WriteFile(name, content string) string {
	s.Must(os.MkdirAll(filepath.Dir(name), 0o700))
	s.Must(os.WriteFile(name, []byte(content), 0o600))
	return name
}

// TempFile writes a temporary file and returns its path.
func (s *Sim) TempFile(content string) string {
	return s.WriteFile(filepath.Join(s.TempDir(), "file"), content)
}

// Script is TempFile for an executable file.
func (s *Sim) Script(content string) string {
	name := s.TempFile(content)
	s.Must(os.Chmod(name, 0o700))
	return name
}
