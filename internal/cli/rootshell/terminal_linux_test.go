package rootshell

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"pace-node/internal/cli/ui"
)

// pty is a real terminal.
type pty struct {
	device *os.File // what a program gets as its terminal

	person *os.File // the other end: the screen and the keyboard
	unread string   // what the screen has shown since the last await
}

// openPTY returns a new terminal, which controls no process yet.
func openPTY() (*pty, error) {
	person, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlSetPointerInt(int(person.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		return nil, err
	}
	number, err := unix.IoctlGetInt(int(person.Fd()), unix.TIOCGPTN)
	if err != nil {
		return nil, err
	}

	device, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	return &pty{device: device, person: person}, err
}

// await waits until the screen shows text.
func (t *pty) await(text string) {
	for !strings.Contains(t.unread, text) {
		buffer := make([]byte, 4096)
		n, err := t.person.Read(buffer)
		if err != nil {
			return
		}
		t.unread += string(buffer[:n])
	}
	_, t.unread, _ = strings.Cut(t.unread, text)
}

// onTerminal makes a real terminal this process's standard input and standard error.
func onTerminal(t *testing.T) (*pty, *ui.Console) {
	terminal, err := openPTY()
	if err != nil {
		t.Fatal(err)
	}
	stdin, stderr := os.Stdin, os.Stderr
	os.Stdin, os.Stderr = terminal.device, terminal.device
	t.Cleanup(func() {
		os.Stdin, os.Stderr = stdin, stderr
		terminal.device.Close()
		terminal.person.Close()
	})

	streams := ui.Streams{Stdin: os.Stdin, Stdout: os.Stderr, Stderr: os.Stderr,
		Terminal: ui.Terminal{Interactive: true}}
	return terminal, ui.NewConsole(t.Context(), streams, strings.Clone)
}

// typeAhead types keys before a question appears, and answer after it.
func typeAhead(terminal *pty, keys, question, answer string) {
	terminal.person.WriteString(keys + "unfinished")
	terminal.await("unfinished") // The echo shows that the terminal has the keys.
	go func() {
		terminal.await(question)
		terminal.person.WriteString(answer + "\n" + answer + "\n")
	}()
}

func TestAHostDoesNotGetWhatWasTypedBeforeItsPrompt(t *testing.T) {
	w := newWorld(t)
	shell := w.open("hacked", "export PASSWORD=its-own")
	terminal, console := onTerminal(t)

	typeAhead(terminal, "the password of birch\n", "sudo on hacked: ", "its-own")
	if err := BecomeRoot(console, []*Shell{shell})[0]; err != nil {
		t.Error(err)
	}
	if got := w.read("hacked", "guesses"); got != "its-own\nits-own\n" {
		t.Errorf("the host has got %q", got)
	}
}

func TestWhatWasTypedBeforeAQuestionDoesNotAnswerIt(t *testing.T) {
	terminal, console := onTerminal(t)

	typeAhead(terminal, "yes\n", "Share it? ", "no")
	if answer, _ := console.Ask("Share it? "); answer != "no" {
		t.Errorf("got %q", answer)
	}
}
