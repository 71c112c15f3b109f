package provision

// This file fetches what a helper reads of a machine. That takes two round trips, in which no helper should be idle.
// So the next jobs in line fetch it while they wait. They keep their place, and an urgent job still goes first.

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/format/wire"
)

// earlyLife is how long a job may use what it has fetched while it waited.
const earlyLife = 2 * time.Second

// earlyCollection is a call of collect that began before the job had a worker.
type earlyCollection struct {
	began time.Time
	done  chan struct{} // closed once the fields below may be read

	job   *activeJob // a copy, because the job may start meanwhile
	ended time.Time
	err   error
}

// collectEarly starts collect for a job that still waits for a worker. It does not block.
func (j *activeJob) collectEarly() {
	if j.answersWithRows() {
		return
	}
	early := &earlyCollection{
		began: time.Now(), done: make(chan struct{}),
		job: &activeJob{Service: j.Service, term: j.term, ctx: j.ctx, view: j.view, member: j.member, status: j.status},
	}
	j.early = early
	go func() {
		defer close(early.done)
		early.err = early.job.collect()
		early.ended = time.Now()
	}()
}

// ensureCollected is collect for a job that has started.
func (j *activeJob) ensureCollected() error {
	if j.answersWithRows() { // Only a helper reads what collect fetches.
		return nil
	}
	early := j.early
	if early == nil || !early.began.After(j.requested) { // An operator may have changed the machine, and then asked.
		return j.collect()
	}

	started := time.Now()
	j.stage.Store(new(api.OrderInventory.Name()))
	<-early.done
	// A machine that failed while its job waited may work again by now.
	if age := started.Sub(early.ended); age >= earlyLife || (age > 0 && early.err != nil) {
		return j.collect()
	}
	j.inventory, j.csr = early.job.inventory, early.job.csr
	j.stage.Store(early.job.stage.Load())
	return early.err
}

// collect fetches what the helper needs from the machine.
func (j *activeJob) collect() (err error) {
	if j.inventory, err = j.step(api.OrderInventory, api.None{}); err != nil {
		return err
	}
	if !bytes.HasPrefix(j.inventory, []byte("{")) {
		return errors.New("its inventory is not a JSON object")
	}

	if j.csr, err = j.step(api.OrderCSR, api.None{}); err != nil {
		return err
	}
	j.csr.SSLDir = wire.Printable(j.csr.SSLDir)
	if err := j.term.checkRequest(j.csr, j.member.ID); err != nil {
		return fmt.Errorf("its certificate request cannot be used: %w", err)
	}
	return nil
}
