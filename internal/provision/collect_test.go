package provision

import (
	"errors"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/queue"
)

const roundTrip = 100 * time.Millisecond

// lineUp returns two machines. The first has had the only worker for a second, and the second waits for it.
func (f *testFleet) lineUp(answerTime time.Duration, prepare func(waiting string)) (running, waiting string) {
	ids := f.joinMany(2)
	f.roundTrip.Store(int64(roundTrip))
	f.answerTime.Store(int64(answerTime))
	prepare(ids[1])
	f.mu.Lock()
	f.machines[ids[1]].described = 0
	f.mu.Unlock()

	for _, id := range ids {
		do(f, f.Reapply, api.ApplyRequest{ID: id})
		time.Sleep(time.Second / 2)
	}
	return ids[0], ids[1]
}

func (f *testFleet) described(id string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.machines[id].described
}

func TestWaitingJobUsesOnlyCurrentFacts(t *testing.T) {
	for name, c := range map[string]struct {
		answerTime   time.Duration
		isAskedAgain bool
		described    int
	}{
		"short wait":    {answerTime: time.Second, described: 1},
		"long wait":     {answerTime: time.Second + earlyLife, described: 2},
		"later command": {answerTime: time.Second, isAskedAgain: true, described: 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, withDefault, func(t *testing.T, f *testFleet) {
				_, id := f.lineUp(c.answerTime, func(string) {})
				equal(t, f.described(id), 1)
				f.metrics("busy_workers 1")
				if c.isAskedAgain {
					do(f, f.Reapply, api.ApplyRequest{ID: id})
				}

				time.Sleep(10 * time.Second)
				f.expect(id, queue.StateConfirmed, 2)
				equal(t, f.described(id), c.described)
			})
		})
	}
}

func TestMachineThatHasRecoveredWhileItWaitedIsConfigured(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		_, id := f.lineUp(time.Second, func(id string) { f.fail(id, "csr", errors.New("connection reset")) })
		f.fail(id, "", nil)

		time.Sleep(2 * time.Second)
		f.expect(id, queue.StateConfirmed, 2)
	})
}

func TestSilentMachineHoldsItsWorkerForOneTimeout(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		_, id := f.lineUp(time.Second, func(id string) { f.fail(id, "csr", errHang) })

		time.Sleep(time.Second)
		f.metrics("busy_workers 1")
		time.Sleep(stepTimeout - time.Second)
		f.expect(id, queue.StateBackingOff, 1)
		f.metrics(`errors_total{stage="csr"} 1`)
	})
}

func TestPauseStopsAJobThatHasItsFacts(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		_, id := f.lineUp(time.Second, func(string) {})
		f.apply(fleet.Command{Payload: fleet.Set{Name: fleet.SettingRolloutPaused, Value: "true"}, At: 1})

		time.Sleep(10 * time.Second)
		f.mu.Lock()
		defer f.mu.Unlock()
		equal(t, f.machines[id].configured, 1)
	})
}
