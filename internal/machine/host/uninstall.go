package host

import (
	"cmp"
	"context"
	"os"
)

// Uninstall stops and removes the service, even if its settings are invalid. It keeps state and settings.
func (s Service) Uninstall(ctx context.Context, name string) (Report, error) {
	report, err := s.unregister(ctx, name)
	if command := s.Manager.Package().Remove; err == nil && command != "" {
		report.Notef("the package is still installed. To remove it, run: %s", command)
	}
	return report, err
}

// OwnDirs returns the folders that only pace-node uses. It fails for an ordinary user, who cannot look into them.
func (s Service) OwnDirs() ([]string, error) {
	switch {
	case !s.Privileged:
		return nil, ErrPrivilege
	case s.BundleDir == "":
		return []string{s.DefaultDir}, nil
	}
	return []string{s.DefaultDir, s.BundleDir}, nil
}

// Purge is Uninstall, but keeps nothing. It calls deleteFolders once the service has stopped.
// The settings go afterwards, because a second try needs them to find the state directory.
func (s Service) Purge(ctx context.Context, name string, deleteFolders func(*Report) error) (Report, error) {
	self, _ := os.Executable()
	program := cmp.Or(s.Program, self)
	installed := s.Manager.Package()

	report, err := s.unregister(ctx, name)
	if err != nil {
		return report, err
	}
	if err := deleteFolders(&report); err != nil {
		return report, err
	}
	if err := s.Manager.Purge(ctx, report.Service, &report); err != nil {
		return report, err
	}

	if installed.Purge != "" {
		report.Notef("the package is still installed. To remove it, run: %s", installed.Purge)
	} else if Exists(program) {
		report.Notef("the program stays. If you no longer need it, delete %s and its copy or link, pacectl", program)
	}
	return report, nil
}

func (s Service) unregister(ctx context.Context, name string) (Report, error) {
	name = s.name(name)
	stored, err := s.Settings.Read()
	dir := cmp.Or(stored["PACE_STATE_DIR"].Value, s.DefaultDir)
	report := Report{Service: name, StateDir: dir, Settings: s.Settings.String()}
	if err != nil {
		report.Notef("cannot read the settings (%v). If the service has another name, pass --service-name", err)
	}

	if err := s.checkAccess(name); err != nil {
		return report, err
	}

	state := s.Manager.Query(ctx, name)
	if exists, _ := s.Manager.Lookup(name); exists && !state.Offline {
		// Stop does nothing if the service is already stopped.
		if err := s.Manager.Stop(ctx, name); err != nil {
			return report, WithFix(err, "cannot stop "+name+": "+err.Error(), "Kill its process, then try again.")
		}
		if state.Running {
			report.Changef("stopped %s", name)
		}
	}

	err = s.Manager.Unregister(ctx, name, &report)
	return report, err
}
