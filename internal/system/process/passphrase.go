package process

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/term"
)

// ErrInterrupted says that the user has pressed Ctrl-C instead of typing a passphrase.
var ErrInterrupted = errors.New("interrupted")

// AskPassphrase prints prompt to stderr and reads a line from the terminal, without echo.
// Like ssh, it finds the terminal even if stdin carries data, such as a secret's value.
// On Ctrl-C it restores the terminal and fails. Do not read from the terminal after that, because the abandoned read
// is still waiting and would take the input.
func AskPassphrase(prompt string) ([]byte, error) {
	terminal := os.Stdin
	if !term.IsTerminal(int(terminal.Fd())) {
		var err error
		terminal, err = OpenTerminal()
		if err != nil {
			return nil, errors.New("there is no terminal to ask for the passphrase")
		}
		defer terminal.Close()
	}

	input := int(terminal.Fd())
	stateWithEcho, err := term.GetState(input) // ReadPassword turns the echo off, and restores it only when it returns.
	if err != nil {
		return nil, err
	}

	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(interrupted)

	if err := DiscardTyped(terminal); err != nil {
		return nil, err
	}
	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)

	// A read cannot be interrupted, so it gets its own goroutine.
	var passphrase []byte
	done := make(chan struct{})
	go func() {
		passphrase, err = term.ReadPassword(input)
		close(done)
	}()

	select {
	case <-done:
		return passphrase, err
	case <-interrupted:
		return nil, errors.Join(ErrInterrupted, term.Restore(input, stateWithEcho))
	}
}

// HideTyped turns off the echo until restore is called. It does nothing unless input is a terminal.
// It is for a private answer of several lines. AskPassphrase would turn the echo on between them.
func HideTyped(input io.Reader) (restore func(), err error) {
	terminal, isFile := input.(*os.File)
	if !isFile || !term.IsTerminal(int(terminal.Fd())) {
		return func() {}, nil
	}
	stateWithEcho, err := term.GetState(int(terminal.Fd()))
	if err == nil {
		err = stopEcho(terminal.Fd())
	}
	if err != nil {
		return nil, fmt.Errorf("cannot turn off the terminal's echo: %w", err)
	}
	return func() { _ = term.Restore(int(terminal.Fd()), stateWithEcho) }, nil
}

// DiscardTyped drops the keys that were pressed, but not read yet. It does nothing unless input is a terminal.
//
// Call it before each question. A hacked host can print what looks like a prompt for another host's password.
// The line that is typed there must not become the answer to the next real prompt.
func DiscardTyped(input io.Reader) error {
	terminal, isFile := input.(*os.File)
	if !isFile || !term.IsTerminal(int(terminal.Fd())) {
		return nil
	}
	if err := discardInput(terminal.Fd()); err != nil {
		return fmt.Errorf("cannot discard the terminal's earlier input: %w", err)
	}
	return nil
}

// OpenTerminal opens the input of the terminal that controls this process.
func OpenTerminal() (*os.File, error) {
	if runtime.GOOS == "windows" {
		return os.OpenFile("CONIN$", os.O_RDWR, 0) // CONIN$ is Windows' name for the console's input.
	}
	return os.OpenFile("/dev/tty", os.O_RDWR, 0)
}
