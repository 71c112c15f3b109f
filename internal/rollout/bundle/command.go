package bundle

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/limit"
)

// CommandNamespace is for a Command.
const CommandNamespace Namespace = "pace-run"

const (
	// CommandLifetime is how long after signing a desk may send a Command.
	CommandLifetime = 5 * time.Minute
	// clockTolerance is how far the clocks of the desk and a machine may differ.
	clockTolerance = 5 * time.Minute
	// MaxCommandTimeout limits Command.Timeout.
	MaxCommandTimeout = 24 * time.Hour
	// MaxCommandOutput is how many bytes are kept from the end of a command's output.
	MaxCommandOutput = 64 << 10
	// MaxCommandWait limits CommandOrder.Wait.
	MaxCommandWait = 3 * time.Second
)

// Command is what "pacectl run" signs. A machine runs each ID at most once.
// A long run is signed again for the remaining machines, with the same ID and Began.
type Command struct {
	ID       string        `json:"id"` // from crypto/rand.Text
	Fleet    string        `json:"fleet"`
	Machines []string      `json:"machines"` // ids
	Argv     []string      `json:"argv"`
	Timeout  time.Duration `json:"timeout_ns"`
	Began    int64         `json:"began"`  // Unix seconds of the first signature
	Signed   int64         `json:"signed"` // Unix seconds of this one
}

// validCommandID matches only what is safe as a file's name.
var validCommandID = limit.Pattern(`^[A-Z2-7]{26,64}$`)

// ReadCommand verifies that signer signed a Command, but not that anybody trusts that key.
func ReadCommand(signed string) (c Command, signer string, err error) {
	if signer, err = VerifyDocument(CommandNamespace, []byte(signed), &c); err != nil {
		return Command{}, "", fmt.Errorf("the run is invalid: %w", err)
	}

	validTimeout := c.Timeout > 0 && c.Timeout <= MaxCommandTimeout
	if !validCommandID().MatchString(c.ID) || len(c.Argv) == 0 || !validTimeout {
		return Command{}, "", errors.New("the run is invalid: it needs an id, a command and a time limit")
	}
	return c, signer, nil
}

// allows returns an error unless c is meant for that machine at that time.
func (c Command) allows(identity Identity, now time.Time) error {
	signed := time.Unix(c.Signed, 0)
	age := now.Sub(signed)

	switch {
	case identity.Fleet == "" || c.Fleet != identity.Fleet:
		return errors.New("the run was signed for another fleet")
	case identity.Machine == "" || !slices.Contains(c.Machines, identity.Machine):
		return errors.New("the run was signed for other machines")
	case age < -clockTolerance || age > CommandLifetime+clockTolerance:
		return fmt.Errorf("the run was signed at %s, but the machine's clock shows %s; "+
			"correct that clock over ssh or with a bundle", fleet.FormatTime(signed), fleet.FormatTime(now))
	}
	return nil
}

// CommandOrder asks a machine for the result of a Command. It is safe to repeat.
type CommandOrder struct {
	ID     string        `json:"id"`
	Signed string        `json:"signed,omitempty"` // the Command, to start it if it is new
	Wait   time.Duration `json:"wait_ns"`          // for its end, before answering that it runs
	// Batched asks the machine to notice whether the command shuts it down. That delays the answer a little.
	Batched bool `json:"batched,omitempty"`
}

// CommandState says how far a Command is on one machine.
type CommandState string

// The states. All but CommandRunning are final.
const (
	CommandRefused   CommandState = "refused" // nothing has run
	CommandRunning   CommandState = "running"
	CommandSucceeded CommandState = "succeeded"
	CommandFailed    CommandState = "failed"
	CommandLost      CommandState = "lost" // it may have run, but its end is unknown
)

// CommandStates lists every CommandState.
var CommandStates = []CommandState{CommandRefused, CommandRunning, CommandSucceeded, CommandFailed, CommandLost}

// CommandResult answers a CommandOrder.
type CommandResult struct {
	State     CommandState `json:"state"`
	Reason    string       `json:"reason,omitempty"`    // why it did not succeed
	ExitCode  *int         `json:"exit_code,omitempty"` // nil unless it exited
	Output    []byte       `json:"output,omitempty"`    // stdout and stderr
	Truncated bool         `json:"truncated,omitempty"` // the start of the output is missing
	// ShuttingDown means that the command has started or scheduled a shutdown, and the next boot has not begun.
	ShuttingDown bool `json:"shutting_down,omitempty"`
}

// RefuseCommand returns the result of a Command that does not start.
func RefuseCommand(reason string) CommandResult {
	return CommandResult{State: CommandRefused, Reason: head(oneLine(reason), maxError)}
}
