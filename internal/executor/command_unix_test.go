//go:build unix

package executor_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/run"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
)

var birch = trust.Identity{Fleet: fleet, Machine: "birch"}

func rootOf(ids ...string) string { return signed.NewMachineTree(ids...).Root() }

// command returns a fresh command for birch that traces word and then runs lines.
func (m *machine) command(word string, lines ...string) signed.Command {
	now := time.Now().Unix()
	return signed.Command{
		ID: rand.Text(), Fleet: fleet, Machines: rootOf(birch.Machine),
		Argv: []string{"sh", "-c", m.script(word, lines...)}, Timeout: time.Hour, Began: now, Signed: now,
	}
}

func orderOf(t *testing.T, key bundletest.Key, namespace signed.Namespace, c signed.Command) messages.RunOrder {
	document, err := signed.SignDocument(namespace, c, key.Signer)
	check(t, err)
	return messages.RunOrder{ID: c.ID, Signed: string(document), Wait: time.Second}
}

func (m *machine) order(c signed.Command) messages.RunOrder {
	return orderOf(m.t, m.key, signed.CommandNamespace, c)
}

// send hands an order to the executor, with m.request and m.archive.
func (m *machine) send(order messages.RunOrder, as trust.Identity) (messages.RunResult, error) {
	request := m.request
	request.Fleet = as.Fleet
	request.Machine = as.Machine
	if m.archive == nil {
		return m.Command(m.t.Context(), order, request, nil)
	}
	return m.Command(m.t.Context(), order, request, bytes.NewReader(m.archive))
}

// obeys repeats an order until the command has ended.
func (m *machine) obeys(
	order messages.RunOrder, as trust.Identity, want messages.RunState,
) messages.RunResult {
	m.t.Helper()
	for {
		result, err := m.send(order, as)
		check(m.t, err)
		if result.State == want {
			return result
		}
		if result.State != messages.RunRunning {
			m.t.Fatalf("got %q (%s), want %q", result.State, result.Reason, want)
		}
	}
}

func TestForgedCommandsRunNowhere(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		c := m.command("good")
		good := m.order(c)
		changed := func(old, new string) messages.RunOrder {
			order := good
			order.Signed = strings.Replace(good.Signed, old, new, 1)
			return order
		}
		signedWith := func(edit func(*signed.Command)) messages.RunOrder {
			other := m.command("evil")
			edit(&other)
			return m.order(other)
		}
		const hour = 3600

		for name, order := range map[string]messages.RunOrder{
			"changed command": changed("echo good", "echo evil"),
			"added machine":   changed(rootOf("birch"), rootOf("birch", "cedar")),
			"new id":          {ID: rand.Text(), Signed: good.Signed},
			"untrusted key":   orderOf(t, bundletest.NewKey(t), signed.CommandNamespace, c),
			"other namespace": orderOf(t, m.key, signed.BundleNamespace, c),
			"other machine":   signedWith(func(c *signed.Command) { c.Machines = rootOf("cedar") }),
			"other fleet":     signedWith(func(c *signed.Command) { c.Fleet = "staging" }),
			"expired":         signedWith(func(c *signed.Command) { c.Signed -= hour }),
			"from the future": signedWith(func(c *signed.Command) { c.Signed += hour }),
			"path as id":      signedWith(func(c *signed.Command) { c.ID = "../state.json" }),
		} {
			t.Log(name)
			m.obeys(order, birch, messages.RunRefused)
		}
		m.ran("")

		m.obeys(good, birch, messages.RunSucceeded) // control
		m.reboot()
		m.request.Machine = birch.Machine
		m.applies(m.bundle(1, "bundle")) // It cleans up the same folder.
		m.obeys(good, birch, messages.RunSucceeded)
		m.ran("good bundle")
	})
}

func TestServiceCannotPoseAsTheMachineOfACommand(t *testing.T) {
	m := newMachine(t, socketPath(t))
	m.obeys(m.order(m.command("first")), birch, messages.RunSucceeded)

	cedar := trust.Identity{Fleet: fleet, Machine: "cedar"}
	c := m.command("second")
	c.Machines = rootOf(cedar.Machine)
	m.obeys(m.order(c), cedar, messages.RunRefused)
	m.ran("first")

	check(t, m.home.ForgetIdentity()) // control
	m.obeys(m.order(c), cedar, messages.RunSucceeded)
}

func TestInterruptedCommandNeverResumes(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		order := m.order(m.command("reboot", "sleep 3600"))
		order.Wait = 20 * time.Millisecond
		for trace := []byte{}; len(trace) == 0; trace, _ = os.ReadFile(m.trace) {
			m.obeys(order, birch, messages.RunRunning)
		}
		m.reboot()
		m.obeys(order, birch, messages.RunLost)

		// A power cut leaves no result.
		check(t, os.RemoveAll(filepath.Join(m.home.Dir, "journal")))
		m.obeys(order, birch, messages.RunLost)
		m.ran("reboot")
	})
}

func TestForgottenCommandDoesNotRunAgain(t *testing.T) {
	m := newMachine(t, "")
	long := m.command("long")
	long.Began -= 2 * 24 * 3600
	m.obeys(m.order(long), birch, messages.RunSucceeded)
	m.obeys(m.order(m.command("next")), birch, messages.RunSucceeded)
	m.obeys(m.order(long), birch, messages.RunRefused)
	m.ran("long next")
}

func TestOutputIsLimited(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		result := m.obeys(m.order(m.command("much", "yes | head -c 1000000", "echo end >&2", "exit 3")),
			birch, messages.RunFailed)
		keptTheEnd := len(result.Output) == run.MaxOutput &&
			strings.HasSuffix(string(result.Output), "end\n")
		if !keptTheEnd || !result.Truncated || *result.ExitCode != 3 {
			t.Errorf("got %d bytes, truncated: %v, %s", len(result.Output), result.Truncated, result.Reason)
		}
	})
}

func TestRootUnitStaysForACommand(t *testing.T) {
	m := newMachine(t, socketPath(t))
	m.stop()
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: m.home.Socket})
	check(t, err)

	// The unit would exit after each idle moment. Like systemd, this starts it again.
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		for t.Context().Err() == nil {
			file, _ := listener.File()
			inherited, _ := net.FileListener(file)
			file.Close()
			_ = executor.Serve(t.Context(), inherited.(*net.UnixListener), m.home, m.options, 20*time.Millisecond)
		}
		listener.Close()
	}()
	t.Cleanup(func() { <-exited })

	// The command waits until its caller has the answer, and then runs for much longer than Serve stays idle.
	answered := filepath.Join(t.TempDir(), "answered")
	awaitAnswer := "until [ -e '" + answered + "' ]; do sleep 0.05; done"
	order := m.order(m.command("slow", awaitAnswer, "sleep 0.5", "echo finished >>"+m.trace))
	order.Wait = 0
	m.obeys(order, birch, messages.RunRunning)
	check(t, os.WriteFile(answered, nil, 0o600))

	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if trace, _ := os.ReadFile(m.trace); strings.Contains(string(trace), "finished") {
			break
		}
	}
	m.ran("slow finished")
}

func TestOutputOfARunAppearsAtOnceAndOutlastsACrash(t *testing.T) {
	bothWays(t, func(t *testing.T, m *machine) {
		order := m.order(m.command("slow", "echo one", "sleep 3600"))
		order.Wait = 20 * time.Millisecond
		const want = "<run>one\n"
		for deadline := time.Now().Add(time.Minute); m.printed(1) != want && time.Now().Before(deadline); {
			m.obeys(order, birch, messages.RunRunning)
		}
		m.hasPrinted(1, want)

		m.reboot()
		check(t, os.Remove(m.journalPath("1/result.json"))) // A power cut leaves no result.
		chunk, err := m.Output(t.Context(), messages.OutputQuery{Fleet: fleet, Attempt: 1})
		check(t, err)
		if !bytes.HasPrefix(chunk.Text, []byte("one\n")) || chunk.Phase != messages.Interrupted {
			t.Errorf("got %q in the phase %q", chunk.Text, chunk.Phase)
		}
	})
}

func TestStandardOutputIsCutAtItsLimitAndDeletedOnceRead(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; make test-all runs it")
	}
	m := newMachine(t, "")
	order := m.order(m.command("much", fmt.Sprint("head -c ", run.MaxStdout+5, " /dev/zero")))
	order.Split = true
	kept := func() int {
		files, _ := filepath.Glob(filepath.Join(m.home.Dir, "stdout-*"))
		return len(files)
	}

	order.StdoutFrom = run.MaxStdout - 3
	var piece messages.StdoutPiece
	for len(piece.Data) == 0 {
		piece = m.obeys(order, birch, messages.RunRunning).Piece
	}
	if len(piece.Data) != 3 || kept() != 1 {
		t.Errorf("the last piece has %d bytes, and %d files are kept", len(piece.Data), kept())
	}

	order.StdoutFrom = run.MaxStdout
	for range 2 { // The first answer may be lost.
		size := m.obeys(order, birch, messages.RunSucceeded).Stdout.Size
		if size != run.MaxStdout+5 || kept() != 0 {
			t.Errorf("the output had %d bytes, and %d files are kept", size, kept())
		}
	}
}

func TestAbandonedStandardOutputIsDeleted(t *testing.T) {
	m := newMachine(t, "")
	order := m.order(m.command("abandoned", "echo unread"))
	order.Split = true
	m.obeys(order, birch, messages.RunRunning) // It has a piece of output, or has not even printed that.
	order.Split = false
	m.obeys(order, birch, messages.RunSucceeded)

	file := filepath.Join(m.home.Dir, "stdout-"+order.ID)
	survivesNextRun := func() bool {
		m.obeys(m.order(m.command("next")), birch, messages.RunSucceeded)
		_, err := os.Stat(file)
		return err == nil
	}
	if !survivesNextRun() {
		t.Fatal("the output was deleted while a workstation could still read it")
	}
	longAgo := time.Now().Add(-2 * time.Hour)
	check(t, os.Chtimes(file, longAgo, longAgo))
	if survivesNextRun() {
		t.Error("the output is kept for ever")
	}
}
