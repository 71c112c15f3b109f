package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// Report reports what Install or Uninstall did, even after a failure.
type Report struct {
	Service, StateDir, Settings string // the service's name, and where its state and its settings are stored
	Changes, Notes              []string

	// Failures has the steps that have failed without ending the command, such as a firewall rule. See Err.
	Failures []string
}

// Changef records a change.
func (report *Report) Changef(format string, args ...any) {
	report.Changes = append(report.Changes, fmt.Sprintf(format, args...))
}

// Notef records advice for the administrator.
func (report *Report) Notef(format string, args ...any) {
	report.Notes = append(report.Notes, fmt.Sprintf(format, args...))
}

// Failf records a step that has failed. The command goes on with the other steps, and fails at its end.
func (report *Report) Failf(format string, args ...any) {
	report.Failures = append(report.Failures, fmt.Sprintf(format, args...))
}

// Err returns the Failures as one error, or nil.
func (report *Report) Err() error {
	if len(report.Failures) == 0 {
		return nil
	}
	return NewError(strings.Join(report.Failures, "; "),
		"The other steps are done. Fix the cause. If this is an install, then repeat it.")
}

// Delete deletes a file, and records that. A missing file is no error.
func (report *Report) Delete(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) { // On a read-only disk, Remove would fail even so.
		return nil
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	report.Changef("deleted %s", path)
	return nil
}
