// Package runclient is the client side of "pacectl run". It signs a command, sends it to the machines through the
// leader, and polls until each machine has a result.
//
// Each machine moves through its steps by itself; see target.go. The leader calls the machines in the background, so
// no request waits for a particular machine; see requests.go.
//
// A machine runs each command id at most once, so it is safe to repeat any request, also to a new leader.
package runclient

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/store"
)

// stopLimit is how long machines may take to report a command that they were told to kill.
const stopLimit = 15 * time.Second

// Job is a command for some machines.
type Job struct {
	Send     api.Caller
	Key      ssh.Signer
	Fleet    string // the fleet's id
	Machines []api.MemberStatus
	Argv     []string
	Diff     bool // see signed.Command
	Timeout  time.Duration
	// Batch is how many machines run the command at once, or 0 for all. A failure ends the job after its batch.
	// If the command reboots a machine, its batch lasts until that machine is back, for up to Timeout.
	Batch int
	// Rebooting is called once for each machine that a batch waits for. It may be nil.
	Rebooting func(api.RunMachine)
	// Progress is called after each round of polling, with the number of finished machines. It may be nil.
	Progress func(finished int)

	// Stdout gets the command's standard output while it runs. The machine's api.RunMachine.Output then has only
	// standard error. Stdout may be nil, and must be nil in a job for several machines.
	Stdout *Copy

	// Folder is the archive of the folder in which the command runs, or nil.
	Folder []byte
	// Uploading is called while the folder is sent to the leader, with the bytes that are left. It may be nil.
	Uploading func(left int64)

	// Once Interrupted is closed, no further machine starts. The job still waits for the machines that have started.
	// Once Stopped is closed too, those machines kill the command and report its output. Both channels may be nil.
	Interrupted, Stopped <-chan struct{}
}

// dispatcher is a Job in progress.
type dispatcher struct {
	Job
	targets []*target // the state of each machine, in the order of Machines
	byID    map[string]*target

	command  signed.Command
	document string             // command, with its signature
	tree     signed.MachineTree // the machines that may run document; the signature covers this hash tree's root

	lastRequestFailed bool // the leader refused the last request, or did not answer it
	// leaderMayBeNew is set once a request has failed, or replies were lost. Machines may then need time to reconnect.
	leaderMayBeNew bool

	archive       fleet.Bundle // identifies Folder
	archivePieces int

	uploads   int       // counts the uploads of Folder to the leader; reset when a machine has all of Folder
	token     string    // a secret that lets only this run collect its replies from the leader
	stopToken string    // makes the machines kill the command, so it is secret until then
	stoppedAt time.Time // when the run began to send stopToken; zero before that
}

// Run returns one result for each machine, also when ctx ends. After an error, the command has run nowhere.
func (job Job) Run(ctx context.Context) ([]api.RunMachine, error) {
	r := &dispatcher{Job: job, byID: map[string]*target{}, command: signed.Command{
		ID: rand.Text(), Fleet: job.Fleet, Argv: job.Argv, Diff: job.Diff, Timeout: job.Timeout,
		Began: time.Now().Unix(),
	}}

	// Each of three values is the SHA-256 of the one before: token, stopToken, and the signed command's StopDigest.
	// The leader gets token, and hashes it twice to verify that a request comes from this run.
	// A machine gets stopToken when it must kill the command, and hashes it once. It cannot compute token from that.
	r.token = rand.Text()
	r.stopToken = signed.StopDigest(r.token)
	r.command.StopDigest = signed.StopDigest(r.stopToken)

	firstStep := needsStart
	if job.Folder != nil {
		firstStep = needsFolder
		tree := store.Cut(job.Folder)
		r.archive = tree.Bundle
		r.archivePieces = len(tree.Pieces)
		r.command.Folder = &signed.Folder{SHA256: store.Digest(job.Folder), Size: r.archive.Size}
		defer r.discardFolder(ctx)
	}

	for _, m := range job.Machines {
		t := &target{ID: m.ID, Name: m.Name, step: firstStep}
		if key, err := identity.ParsePublicKey(m.Key); err == nil && key.MachineID() != m.ID { // It is in a pool.
			t.disk = key
		}
		if m.Status == api.Offline { // Leave it out of the signature, so nobody can run the command on it later.
			t.giveUp(api.Offline.String())
		}
		r.targets = append(r.targets, t)
		r.byID[t.ID] = t
	}

	err := r.runBatches(ctx)
	if err != nil && !r.mayHaveRun() {
		return nil, err
	}

	results := make([]api.RunMachine, len(r.targets))
	for i, t := range r.targets {
		if t.step != finished {
			t.giveUp(err.Error()) // Only an error leaves a machine unfinished, so err is not nil.
		}
		results[i] = t.RunMachine
	}
	return results, nil
}

// mayHaveRun reports whether any machine may have got the command.
func (r *dispatcher) mayHaveRun() bool {
	return slices.ContainsFunc(r.targets, (*target).mayHaveCommand)
}

// runBatches finishes every target, or returns why it stopped.
// It also returns an error if the last batch fails. Run then finds no unfinished machine to report that error for.
func (r *dispatcher) runBatches(ctx context.Context) error {
	wentWrong := func(t *target) bool { return t.Outcome == api.RunFailed || t.Outcome == api.RunUnknown }

	waiting := needing(r.targets, needsFolder, needsStart)
	batchSize := cmp.Or(r.Batch, len(r.targets)+1) // Without batches, one holds all machines. Chunk needs at least 1.
	for batch := range slices.Chunk(waiting, batchSize) {
		if err := r.runBatch(ctx, batch); err != nil {
			return err
		}
		if isClosed(r.Interrupted) {
			return errInterrupted
		}
		if slices.ContainsFunc(batch, wentWrong) || r.lastRequestFailed {
			return errors.New("an earlier batch did not succeed")
		}
	}
	return nil
}

// runBatch repeats rounds of requests until each machine of a batch has finished.
func (r *dispatcher) runBatch(ctx context.Context, batch []*target) error {
	isUnfinished := func(t *target) bool { return t.step != finished }
	for slices.ContainsFunc(batch, isUnfinished) {
		if err := r.round(ctx, batch); err != nil {
			return err
		}
		if r.Progress != nil {
			done := needing(r.targets, finished) // needing returns the targets that are at a step.
			r.Progress(len(done))
		}
	}
	return nil
}

var errInterrupted = errors.New("pacectl was interrupted")

func isClosed(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

// mustStop reports whether the machines should kill the command. As with ssh, they do once nobody reads its output.
func (r *dispatcher) mustStop() bool {
	readerHasLeft := r.Stdout != nil && r.Stdout.Err != nil
	return isClosed(r.Stopped) || readerHasLeft
}

// obeyInterrupts applies Job.Interrupted and mustStop to the machines of a batch.
func (r *dispatcher) obeyInterrupts(batch []*target) {
	if !isClosed(r.Interrupted) && !r.mustStop() {
		return
	}

	// No further machine starts. One that may already have the command is only watched from now on.
	for _, t := range needing(batch, needsFolder, needsStart) {
		if t.mayHaveCommand() {
			t.step = needsWatch
		} else {
			t.giveUp(errInterrupted.Error())
		}
	}

	if r.mustStop() && r.stoppedAt.IsZero() {
		r.stoppedAt = time.Now()
	}
	if !r.stoppedAt.IsZero() && time.Since(r.stoppedAt) > stopLimit {
		for _, t := range needing(batch, needsWatch) {
			t.giveUp("it has not confirmed that the command was stopped")
		}
	}
}

// sign signs the command for all machines that have not started it, unless the last signature may still be sent.
// Reusing the signature means that a hardware key needs only one touch for most jobs.
func (r *dispatcher) sign() error {
	now := time.Now()
	if now.Sub(time.Unix(r.command.Signed, 0)) < signed.CommandLifetime {
		return nil
	}

	notStarted := needing(r.targets, needsFolder, needsStart)
	r.tree = signed.NewMachineTree(ids(notStarted)...)
	r.command.Machines = r.tree.Root()
	r.command.Signed = now.Unix()
	document, err := signed.SignDocument(signed.CommandNamespace, r.command, r.Key)
	r.document = string(document)
	return err
}
