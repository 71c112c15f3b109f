//go:build e2e && nightly

// Package powercut cuts the power of machines with real ext4 disks, so that they lose all that they did not flush.
// Killing a node cannot show a missing flush, because the kernel still writes the node's data.
//
// A sole voter and a learner each have a disk on a loop device. A cut kills the machine's processes, and stops the file
// system without writing its cache or journal. It comes in the middle of a step, or just after the command has
// acknowledged that step. After each cut:
//
//   - The disk has all that was acknowledged, even before the node starts again.
//   - Each file is whole, whether it is the old or the new one.
//   - The node starts, and the fleet finishes each committed change by itself.
//
// The test imitates neither torn sectors nor reordered writes, nor a disk that ignores a flush. It covers no other file
// system, no fleet of several voters, and no large files, recovery or restore. It can also miss a single missing flush,
// because it tries only some moments, and because on ext4 one fsync saves all earlier renames too.
package powercut

import (
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
	"time"

	"pace-node/test/lab"
)

// moment says when to cut the power in a step.
type moment func(progress) bool

// progress is how far a step has come. It counts writes instead of time, because a busy computer is slower.
type progress struct {
	step         string
	writes       int // to the victim's disk, since the step began
	acknowledged bool
}

// trial takes a new fleet through all steps, and cuts the power of one machine in each step.
type trial struct {
	*fleet
	victim *machine
	isDue  moment

	interrupted int // how many cuts came before the acknowledgement
}

// Two victims, five trials and seven steps make 70 cuts.
func TestPowerCuts(t *testing.T) {
	t.Parallel()
	t.Run("voter", func(t *testing.T) { testVictim(t, func(f *fleet) *machine { return f.voter }) })
	t.Run("learner", func(t *testing.T) { testVictim(t, func(f *fleet) *machine { return f.learner }) })
}

func testVictim(t *testing.T, choose func(*fleet) *machine) {
	t.Parallel()
	try := func(t *testing.T, isDue moment) *trial {
		f := newFleet(t)
		r := &trial{fleet: f, victim: choose(f), isDue: isDue}
		r.run()
		return r
	}

	// The first trial lets each step finish, and counts its writes.
	writes := map[string]int{}
	count := func(p progress) bool {
		writes[p.step] = p.writes
		return false
	}
	if !t.Run("finished", func(t *testing.T) { try(t, count) }) {
		return
	}

	t.Run("acknowledged", func(t *testing.T) {
		t.Parallel()
		try(t, func(p progress) bool { return p.acknowledged })
	})
	for third, name := range []string{"early", "middle", "late"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			share := (float64(third) + rand.Float64()) / 3
			r := try(t, func(p progress) bool { return float64(p.writes) > share*float64(writes[p.step]) })

			// A short step may finish before its cut, but not all steps do.
			if name == "early" && r.interrupted == 0 {
				t.Error("no cut has interrupted a command")
			}
		})
	}
}

func (r *trial) run() {
	identity := r.createIdentity()
	r.start()

	r.take(r.approval())
	r.take(r.label("one.example.com"))
	r.take(r.values("two.example.com"))
	r.take(r.push("first push"))
	r.take(r.secret("swordfish"))
	r.take(r.push("second push"))

	status := r.victim.Status()
	lab.Contains(r.t, identity, status.ID+"@"+status.Key)
}

// createIdentity is the first step, in which no node runs yet. It returns the output of --print-identity.
func (r *trial) createIdentity() string {
	cmd := r.victim.command("pace-node", "--print-identity")
	printed, acknowledged := r.cutDuring("identity", r.victim, cmd, func(*machine) bool { return true })

	identity := r.victim.Run("--print-identity")
	if acknowledged && identity != printed {
		r.t.Fatalf("identity: the cut has changed it from\n%s\nto\n%s", printed, identity)
	}
	return identity
}

// take cuts the power in a step, and checks that nothing acknowledged is lost and that the fleet recovers.
func (r *trial) take(s step) {
	_, acknowledged := r.cutDuring(s.name, r.voter, s.command(), s.hasArrived)
	if acknowledged && s.waits && !s.hasArrived(r.victim) {
		r.t.Fatalf("%s: it was acknowledged, but is not on the disk", s.name)
	}

	r.victim.Start()
	lab.Leader(r.voter.Node)
	if acknowledged && !s.isCommitted() {
		r.t.Fatalf("%s: it was acknowledged, but is not in the voter's state", s.name)
	}

	// Repeat the command only if it had no effect. The fleet must finish a committed change by itself.
	lab.Until(r.t, "the voter has committed the "+s.name, func() (bool, any) {
		if s.isCommitted() {
			return true, nil
		}
		_, err := r.voter.Host.Output(s.command())
		return false, err
	})
	lab.Until(r.t, "both machines have the "+s.name, func() (bool, any) {
		return s.hasArrived(r.voter) && s.hasArrived(r.learner), r.state()
	})
	r.awaitHealthy()
}

// cutDuring runs a command on a machine, cuts the victim's power, and checks that no file is torn.
// The cut comes at the trial's moment, or else when the command has succeeded and its change has arrived.
func (r *trial) cutDuring(
	name string, on *machine, cmd *exec.Cmd, hasArrived func(*machine) bool,
) (output string, acknowledged bool) {
	countWrites := r.victim.disk.countWrites()
	command := startProcess(r.t, on.Host, cmd)

	// lab.Until pauses for too long, because a step may take only milliseconds.
	for deadline := time.Now().Add(lab.Timeout); ; time.Sleep(time.Millisecond) {
		now := progress{step: name, acknowledged: command.hasExited(), writes: countWrites()}
		if now.acknowledged && !cmd.ProcessState.Success() {
			r.t.Fatalf("%s: the command failed before the cut: %s\n%s", name, cmd.ProcessState, &command.output)
		}
		if r.isDue(now) || now.acknowledged && hasArrived(r.victim) {
			break
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("timeout waiting for the moment to cut: %+v", now)
		}
	}

	// Kill the command first. Otherwise it could succeed without the victim, as it skips offline machines.
	cmd.Process.Kill()
	r.victim.Kill()
	<-command.exited
	acknowledged = cmd.ProcessState.Success()
	if !acknowledged {
		r.interrupted++
	}
	r.t.Logf("%s: cut after %d writes; acknowledged: %v", name, countWrites(), acknowledged)

	r.victim.disk.cutPower()
	if torn := r.tornFiles(r.victim.disk); len(torn) > 0 {
		r.t.Fatalf("%s: the cut has torn %s", name, strings.Join(torn, ", "))
	}
	return command.output.String(), acknowledged
}

// process is a command that runs in the background.
type process struct {
	exited chan struct{}
	output strings.Builder // read it only after the exit
}

func startProcess(t *testing.T, host *lab.Host, cmd *exec.Cmd) *process {
	p := &process{exited: make(chan struct{})}
	cmd.Stdout = &p.output
	cmd.Stderr = &p.output
	lab.Check(t, host.Do(cmd.Start))

	go func() {
		cmd.Wait()
		close(p.exited)
	}()
	return p
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}
