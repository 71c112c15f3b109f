package executor

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// This file gives a signed command what a bundle's apply gets: the same variables, provisioned files and secrets.
// Provisioned files come from the helper, the leader's optional program that returns one machine's settings.
// This file also verifies and unpacks the folder that was signed with the command. All is deleted after the command.

const (
	workspacePrefix = "run-"    // in Home.Dir, before the command's id
	archiveFile     = "archive" // in a workspace, until it is unpacked
)

// workspace is the temporary folder of one command. It has the same layout as the folder of an attempt.
type workspace struct {
	dir     string
	env     []string
	notices string // lines for the command's output

	// These are for a diff, which renders templates as an attempt would.
	request       Request
	labels        map[string]string
	refusedSecret error
}

func (w *workspace) path(name string) string { return filepath.Join(w.dir, name) }

func (w *workspace) remove() {
	_ = os.RemoveAll(w.dir) // removeWorkspaces tries again.
}

// removeWorkspaces deletes what the commands of an earlier process have left, such as secrets.
func (a *applier) removeWorkspaces() {
	names, _ := fs.Glob(os.DirFS(a.home.Dir), workspacePrefix+"*")
	for _, name := range names {
		_ = os.RemoveAll(filepath.Join(a.home.Dir, name))
	}
}

// fillWorkspace creates the workspace of an authorized command. archive is the command's folder, if it has one.
// record is the ledger, the machine's list of started commands. fillWorkspace adds the secrets' version numbers
// (serials) to it, so that later commands refuse older values.
func (a *applier) fillWorkspace(
	w *workspace, cmd signed.Command, job Job, labels Labels, archive io.Reader, record *commandLedger,
) error {
	if err := durable.MakeFolder(a.home.Dir); err != nil {
		return err
	}
	w.remove() // Start with an empty folder.
	if err := os.MkdirAll(w.path(provisionedDir), 0o700); err != nil {
		return err
	}

	if cmd.Folder != nil {
		if err := a.receiveFolder(w, *cmd.Folder, archive); err != nil {
			return err
		}
	}
	if err := writeProvisioned(w.path(provisionedDir), job.Files); err != nil {
		return err
	}

	// bundleState is what this machine has saved about its attempts. If that state is damaged, run the command without
	// secrets. Do not refuse the command, because it may be the way to repair the state.
	bundleState, _, stateErr := a.current()
	if stateErr != nil {
		w.notices += fmt.Sprintf("[no secrets were given: %s]\n", signed.OneLine(stateErr.Error()))
		job.Secrets = SecretUpdate{}
	}

	// The command gets the secrets of the last successful attempt, updated by the signed secrets in the request.
	// giveSecrets refuses a value if an attempt or a command has already got a newer version.
	newestSerials := bundleState.Secrets.mergedWith(record.Secrets)
	given, err := a.giveSecrets(
		w.path(provisionedDir), job.Request, labels.Assigned, bundleState.LastGood, newestSerials)
	if err != nil {
		return err
	}

	// A refused secret would keep apply from starting. A command runs without that secret, and its output says so.
	for _, err := range given.refused {
		w.notices += fmt.Sprintf("[a secret was left out: %s]\n", errorLine(err.Error()))
		w.refusedSecret = err
	}
	if !cmd.Diff { // No script gets the secrets of a diff.
		record.Secrets = record.Secrets.mergedWith(given.serials)
	}
	w.request = job.Request
	w.labels = labels.Assigned

	var serial int64 // of the machine's current bundle in this fleet, for $PACE_BUNDLE; 0 if it has none
	if bundleState.Status.Fleet == job.Fleet {
		serial = bundleState.Status.Current
	}
	w.env = append(scriptVariables(job.unsignedVariables(), labels.Assigned, serial, w.dir),
		"PACE_REBOOT="+w.path(rebootFile))
	return nil
}

// receiveFolder copies a command's archive into the workspace, and verifies that copy against the signed folder.
// This package does not trust the node that supplies the archive. The node could change its own file after the check.
func (a *applier) receiveFolder(w *workspace, folder signed.Folder, archive io.Reader) error {
	if err := a.home.CheckMount(); err != nil { // On a noexec mount, the folder's programs could not run.
		return err
	}
	file, err := os.Create(w.path(archiveFile))
	if err != nil {
		return err
	}
	return errors.Join(folder.Copy(file, archive), file.Close())
}

// unpackFolder unpacks the archive that receiveFolder has verified, and returns the folder.
func (w *workspace) unpackFolder(allowLarge bool) (string, error) {
	archive, err := os.Open(w.path(archiveFile))
	if err != nil {
		return "", err
	}
	defer os.Remove(archive.Name())
	defer archive.Close()
	if err := unpack(archive, w.path(filesDir), allowLarge); err != nil {
		return "", err
	}

	// A child that was forked during unpacking holds a file open for writing until it calls exec. Running that file
	// would fail meanwhile (go.dev/issue/22315). Taking ForkLock waits for such forks.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return w.path(filesDir), os.MkdirAll(w.path(filesDir), 0o755) // An empty archive creates no folder.
}

// rebootNotice returns a line for the output if the command has created $PACE_REBOOT, and otherwise "".
func (w *workspace) rebootNotice() string {
	if _, err := os.Lstat(w.path(rebootFile)); err != nil {
		return ""
	}
	return "[it asked for a reboot; only apply can do that, so the machine does not reboot]\n"
}
