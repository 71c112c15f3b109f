package sim

import (
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/conditions"
	"pace-node/internal/cli/local"
	"pace-node/internal/executor"
	"pace-node/internal/machine/statedir"
)

// Backup is pacectl backup, without the encryption.
func (m *Machine) Backup() *statedir.Backup {
	backup, complete := m.TryBackup()
	m.sim.Equal(complete, true)
	return backup
}

// TryBackup is Backup on a voter that may lack a bundle or a secret.
func (m *Machine) TryBackup() (_ *statedir.Backup, complete bool) {
	record, _, err := statedir.Peek(m.Dir)
	m.sim.Must(err)
	view := m.View()
	backup := &statedir.Backup{Record: record, State: view.Snapshot(), Epoch: view.Epoch(), At: time.Now().Unix()}

	complete, err = local.FillBackup(backup, m.Dir, view)
	m.sim.Must(err)
	return backup, complete
}

// Restore is pacectl restore on a stopped machine. The machine then has a new key and id.
func (m *Machine) Restore(backup *statedir.Backup) error {
	m.sim.Allow(conditions.ProvisioningPaused.ID)
	start := statedir.FirstStart{Entropy: m.config().Entropy, Now: time.Now()}
	restoration, err := local.NewRestoration(backup, start)
	if err != nil {
		return err
	}
	if _, err := restoration.Install(m.Dir, statedir.Options{}); err != nil {
		return err
	}
	return executor.Locate(m.Dir).ForgetFleetKeys()
}

// Resume is pacectl rollout resume. It ends the pause that follows a restore or a recovery.
func (m *Machine) Resume() error { return m.doOnLeader(api.Resume.With(api.ResumeRequest{})) }
