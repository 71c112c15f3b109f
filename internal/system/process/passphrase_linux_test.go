package process

import (
	"os"
	"runtime"
	"testing"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestInterruptEndsThePassphrasePrompt(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	defer terminal.WriteString("\n") // Its echo ends the abandoned read.
	defer func(stdin *os.File) { os.Stdin = stdin }(os.Stdin)
	os.Stdin = terminal
	fd := int(terminal.Fd())
	echoes := func() bool {
		state, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		return err == nil && state.Lflag&unix.ECHO != 0
	}
	go func() {
		for echoes() {
			runtime.Gosched()
		}
		_ = unix.Kill(os.Getpid(), unix.SIGINT)
	}()
	if _, err := AskPassphrase(""); err == nil || !echoes() {
		t.Errorf("error %v, echo %v; want an error, and echo on", err, echoes())
	}
}

func TestHideTypedLastsUntilRestore(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	modes := func() uint32 {
		state, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
		if err != nil {
			t.Fatal(err)
		}
		return state.Lflag
	}

	before := modes()
	restore, err := HideTyped(terminal)
	if err != nil {
		t.Fatal(err)
	}
	hidden := modes()
	restore()
	if hidden != before^unix.ECHO || modes() != before {
		t.Errorf("the modes were %#x, %#x and %#x; want only the echo to go and return", before, hidden, modes())
	}
}
