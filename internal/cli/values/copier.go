package values

import (
	"context"
	"fmt"
	"time"

	"pace-node/internal/machine/host"
	"pace-node/internal/util/limit"
)

// retries is the wait before a failed command runs again for the same files.
// From the first wait on, a failing service stays below systemd's limit of five starts in ten seconds.
var retries = limit.Backoff{First: 2 * time.Second, Max: time.Minute}

// Copier copies a machine's answer to a folder, and then runs a command.
type Copier struct {
	Source *Source
	Folder *Folder
	Then   string // the command, or ""
	Run    func(ctx context.Context, command string) error

	// These describe the failures of the command since the last change.
	failures int
	failure  error
	retryAt  time.Time
}

// Result says what a pass has done, also if it has failed.
type Result struct {
	Changed bool          // the copy has new content or readers
	Ran     bool          // the command has succeeded in this pass
	RetryIn time.Duration // the time until a failed command may run again, or 0
}

// Pass brings the copy up to date, and runs the command unless it has succeeded for these files.
func (c *Copier) Pass(ctx context.Context) (Result, error) {
	// Lock first. Otherwise this process could write an older answer than the one before it has written.
	if err := c.Folder.claim(ctx); err != nil {
		return Result{}, err
	}
	answer, err := c.Source.Fetch(ctx)
	if err != nil {
		return Result{}, err
	}
	kept, changed, err := c.Folder.update(ctx, answer.Files)
	if err != nil {
		return Result{}, err
	}

	result := Result{Changed: changed}
	if changed {
		c.failures = 0
	}
	if c.Then == "" || kept.Done == c.Then {
		return result, nil
	}
	if wait := time.Until(c.retryAt); c.failures > 0 && wait > 0 {
		return Result{RetryIn: wait}, c.failure
	}

	if err := c.runThen(ctx, kept); err != nil {
		c.failures++
		c.failure = err
		result.RetryIn = retries.Delay(c.failures)
		c.retryAt = time.Now().Add(result.RetryIn)
		return result, err
	}
	c.failures = 0
	result.Ran = true
	return result, nil
}

func (c *Copier) runThen(ctx context.Context, kept record) error {
	c.Folder.tree.Failpoint("then")
	if err := c.Run(ctx, c.Then); err != nil {
		return host.WithFix(err, fmt.Sprintf("%s has the values, but --then has failed: %v", c.Folder.path, err),
			"Fix the cause. With --watch it is retried, and otherwise the next run retries it.")
	}
	kept.Done = c.Then
	return c.Folder.writeRecord(context.WithoutCancel(ctx), kept)
}
