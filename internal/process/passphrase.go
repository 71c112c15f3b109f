package process

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"
)

// AskPassphrase prints prompt to stderr and reads a line from the terminal on stdin, without echo.
// On Ctrl-C it restores the terminal and fails. Stdin is unusable after that.
func AskPassphrase(prompt string) ([]byte, error) {
	stdin := int(os.Stdin.Fd())
	before, err := term.GetState(stdin)
	if err != nil {
		return nil, err
	}

	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(interrupted)

	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)

	// A read cannot be interrupted, so it gets its own goroutine.
	var passphrase []byte
	done := make(chan struct{})
	go func() {
		passphrase, err = term.ReadPassword(stdin)
		close(done)
	}()

	select {
	case <-done:
		return passphrase, err
	case <-interrupted:
		return nil, errors.Join(errors.New("interrupted"), term.Restore(stdin, before))
	}
}
