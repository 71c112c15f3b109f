package local

import (
	"errors"
	"fmt"
	"io"

	"pace-node/internal/api"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/machine/statedir"
)

// PurgeFoldersFlag runs PurgeFolders. The deb's postrm passes it to the program that its prerm has kept.
const PurgeFoldersFlag = "--purge-folders"

// PurgeFolders is the part of a purge that deletes folders. The package deletes the service and the settings itself.
// Unlike PlanPurge, it names a folder that it may not delete, and goes on, so that the package can always be purged.
// After an error, a second call finishes the job.
func PurgeFolders(h host.Host, stderr io.Writer) error {
	var report host.Report
	defer func() {
		for _, note := range report.Notes {
			fmt.Fprintln(stderr, "pace-node:", note)
		}
	}()

	p, err := planWithoutRefusals(h, &report)
	if err != nil {
		return err
	}
	if err := p.deleteFolders(&report); err != nil {
		return err
	}

	p.noteWhatStays(&report)
	for _, place := range p.SetAside {
		report.Notef("the old files that pushes have set aside in %s stay", place)
	}
	if p.HoldsVoterData {
		report.Notef("this machine was a voter. Its copy of the fleet's state, secrets and pushes is deleted.")
		report.Notef("a fleet needs more than half of its voters. If it has fewer, read on another machine: " +
			"pacectl help docs/recovery/voters.md")
	}
	if p.Record.NodeID != "" {
		report.Notef("this machine's identity is deleted. Its fleet still lists it.")
		report.Notef("unless it is a copy of another machine, run on a voter: sudo pacectl remove %s", p.Record.NodeID)
	}
	return nil
}

// planWithoutRefusals plans a purge of the folders that may be deleted, and notes the others.
func planWithoutRefusals(h host.Host, report *host.Report) (p Purge, err error) {
	ownDirs, err := h.OwnDirs()
	if err != nil {
		return p, withSudoHint(err)
	}
	noVariables := func(string) (string, bool) { return "", false }
	m := New(h, config.LoadStateDir("", noVariables, h.StoredSettings))
	dir, err := m.serviceStateDir(config.ReadFile)
	if err != nil {
		report.Notef("%s. If it is not the default one, delete it yourself.", api.FailureOf(err).Reason)
		dir = h.StateDir()
	}

	p = m.newPurge(dir, ownDirs)
	var allowed []statedir.Folder
	for _, folder := range p.Folders {
		switch err := folder.Check(); {
		case err == nil:
			allowed = append(allowed, folder)
		case errors.Is(err, statedir.ErrUnsafe) && !errors.Is(err, statedir.ErrMountsUnknown):
			report.Notef("%s. So %s stays, and may hold secrets. Delete only pace-node's files there yourself.",
				api.FailureOf(err).Reason, folder.Path)
		default:
			return p, err
		}
	}
	p.Folders = allowed
	err = p.examine()
	return p, err
}
