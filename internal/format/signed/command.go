package signed

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"pace-node/internal/format/terms"
	"pace-node/internal/system/durable"
	"pace-node/internal/util/lazy"
)

// CommandNamespace is for a Command.
const CommandNamespace Namespace = "pace-run"

const (
	// CommandLifetime is how long after signing a workstation may send a Command.
	CommandLifetime = 5 * time.Minute
	// clockTolerance is how far the clocks of the workstation and a machine may differ.
	clockTolerance = 5 * time.Minute
	// MaxCommandTimeout limits Command.Timeout.
	MaxCommandTimeout = 24 * time.Hour
)

// Command is what "pacectl run" signs. A machine runs each ID at most once.
// A long run is signed again for the remaining machines, with the same ID and Began.
type Command struct {
	ID       string        `json:"id"` // from crypto/rand.Text
	Fleet    string        `json:"fleet"`
	Machines string        `json:"machines"` // a hash of the selected machines' ids; see MachineTree
	Argv     []string      `json:"argv"`
	Timeout  time.Duration `json:"timeout_ns"`
	Began    int64         `json:"began"`  // Unix seconds of the first signature
	Signed   int64         `json:"signed"` // Unix seconds of this one

	Folder *Folder `json:"folder,omitempty"` // in which the command runs
	// Diff is set for "pacectl diff". The machine runs nothing, but compares Folder with its own files.
	// Argv is then only for the history.
	Diff bool `json:"diff,omitempty"`
	// StopDigest is the SHA-256 of a secret token. Only the holder of that token can stop the command early.
	StopDigest string `json:"stop_digest,omitempty"`
}

// StopDigest returns the SHA-256 of a token, in hex.
func StopDigest(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }

// Folder identifies an archive like that of a bundle. It is signed only as part of a Command, so it cannot be pushed.
type Folder struct {
	SHA256 string `json:"sha256"` // of the tar.gz, in lowercase hex
	Size   int64  `json:"size"`   // in bytes
}

// valid reports whether f has a digest of the right length, and a size that an archive can have.
func (f Folder) valid() bool {
	return len(f.SHA256) == 2*sha256.Size && f.Size > 0 && f.Size <= MaxArchive
}

// Copy copies the archive from r to w. After an error, discard what was written.
func (f Folder) Copy(w io.Writer, r io.Reader) error {
	err := Header{SHA256: f.SHA256, Size: f.Size}.CopyArchive(w, r)
	if errors.Is(err, ErrDamaged) {
		return errors.New("the folder is not the one that was signed")
	}
	return err
}

var commandID = lazy.Regexp(`^[A-Z2-7]{26,64}$`)

// ValidCommandID reports whether a Command may have this ID. Such an ID is safe as a file's name.
func ValidCommandID(id string) bool { return commandID().MatchString(id) }

// ReadCommand verifies that signer signed a Command, but not that anybody trusts that key.
func ReadCommand(signed string) (c Command, signer string, err error) {
	signer, err = VerifyDocument(CommandNamespace, []byte(signed), &c)
	if errors.Is(err, durable.ErrNewerFormat) {
		return Command{}, "", fmt.Errorf("%w for this command; upgrade it", ErrTooOld)
	}
	if err != nil {
		return Command{}, "", fmt.Errorf("the run is invalid: %w", err)
	}

	validTimeout := c.Timeout > 0 && c.Timeout <= MaxCommandTimeout
	if !ValidCommandID(c.ID) || len(c.Argv) == 0 || !validTimeout {
		return Command{}, "", errors.New("the run is invalid: it needs an id, a command and a time limit")
	}
	diffLacksFolder := c.Diff && c.Folder == nil
	if diffLacksFolder || (c.Folder != nil && !c.Folder.valid()) {
		return Command{}, "", errors.New("the run is invalid: its folder needs a digest, and a size up to 64 MiB")
	}
	return c, signer, nil
}

// Digest identifies one run, in the fleet's log and in a machine's history. signer is the key's fingerprint.
// It covers the run's start, because a machine forgets an id after a day. The same id with a later start is a new run.
func (c Command) Digest(signer string) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, c.ID, " ", c.Began, " ", signer)))
}

// Allows returns an error unless c is meant for this fleet and this machine, and may still start at the time now.
// proof must show that machineID is among the ids that c.Machines was computed from.
func (c Command) Allows(fleetID, machineID string, proof MachineProof, now time.Time) error {
	signed := time.Unix(c.Signed, 0)
	age := now.Sub(signed)

	switch {
	case fleetID == "" || c.Fleet != fleetID:
		return errors.New("the run was signed for another fleet")
	case machineID == "" || !proof.Shows(c.Machines, machineID):
		return errors.New("the run was signed for other machines")
	case age < -clockTolerance || age > CommandLifetime+clockTolerance:
		return fmt.Errorf("the run was signed at %s, but the machine's clock shows %s; "+
			"correct that clock over ssh or with a bundle", terms.FormatTime(signed), terms.FormatTime(now))
	}
	return nil
}
