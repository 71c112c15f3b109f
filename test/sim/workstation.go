package sim

import "pace-node/internal/machine/host"

// Workstation is a computer on which pace-node is not installed. The real pacectl can run on it.
type Workstation struct{ host.Host }

// StateDir implements host.Host.
func (Workstation) StateDir() string     { return "" }
func (Workstation) UserStateDir() string { return "" }

// Unprivileged implements host.Host.
func (Workstation) Unprivileged() bool { return false }

// Account implements host.Host.
func (Workstation) Account() (uid, gid int, ok bool) { return 0, 0, false }

// StoredSettings implements host.Host.
func (Workstation) StoredSettings() (map[string]host.Setting, error) { return nil, nil }
