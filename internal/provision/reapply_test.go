package provision

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
	"pace-node/internal/queue"
)

// joinMany returns the sorted ids of new machines that have their first values.
func (f *testFleet) joinMany(count int) (ids []string) {
	for i := range count {
		id := fmt.Sprintf("m%03d", i)
		f.join(id)
		f.announce(id)
		ids = append(ids, id)
	}
	time.Sleep(time.Second)
	return ids
}

func TestOneRequestAsksManyMachinesAtOnce(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		ids := f.joinMany(20)
		f.join("held")
		f.apply(fleet.Command{Payload: fleet.SetHold{ID: "held", Hold: fleet.Hold{On: true}}, At: 1})

		f.commitTime.Store(int64(time.Second))
		began := time.Now()
		also := append([]string{"held", "stranger"}, ids[1:]...)
		done := do(f, f.Reapply, api.ApplyRequest{ID: ids[0], Command: 1, Also: also})
		equal(t, time.Since(began), 3*time.Second) // for the first machine, for all others, and for the audit log
		equal(t, fmt.Sprint(slices.Sorted(maps.Keys(done.Also))), fmt.Sprint(ids[1:]))
		log := f.View().Audit()
		equal(t, len(log[len(log)-1].Machines), len(ids))

		time.Sleep(5 * time.Second)
		for _, id := range ids {
			f.expect(id, queue.StateConfirmed, 2)
		}
	})
}

func TestRefusedRequestAsksNoFurtherMachine(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		ids := f.joinMany(2)
		for _, request := range []api.ApplyRequest{
			{ID: "stranger", Command: 1, Also: ids},
			{ID: ids[0], Also: ids[1:]},
			{ID: ids[0], Command: 1, Also: slices.Repeat(ids[1:], api.MaxAlso+1)},
		} {
			_, err := f.Reapply(t.Context(), api.Sender{Key: keyOf("leader"), Local: true}, request)
			equal(t, err != nil, true)
		}
		f.expect(ids[0], queue.StateConfirmed, 1)
		f.expect(ids[1], queue.StateConfirmed, 1)
	})
}

func TestResultsOfABacklogShareCommits(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		ids := f.joinMany(1 + api.MaxAlso)
		f.answerTime.Store(int64(5 * time.Millisecond))
		f.commitTimes.Clear()
		do(f, f.Reapply, api.ApplyRequest{ID: ids[0], Command: 1, Also: ids[1:]})

		time.Sleep(time.Duration(len(ids)) * 5 * time.Millisecond)
		for _, id := range ids {
			f.expect(id, queue.StateConfirmed, 2)
		}
		moments := 0
		for range f.commitTimes.Range {
			moments++
		}
		equal(t, moments < len(ids)/2, true)
	})
}

func TestFewResultsShareCommitsAndTheLastDoesNotWait(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		ids := f.joinMany(10)
		f.answerTime.Store(int64(time.Millisecond))
		do(f, f.Reapply, api.ApplyRequest{ID: ids[0], Command: 1, Also: ids[1:]})
		synctest.Wait()
		f.commitTimes.Clear()

		time.Sleep(time.Duration(len(ids)) * time.Millisecond)
		synctest.Wait()
		for _, id := range ids {
			member, _ := f.View().Member(id)
			equal(t, member.Provision.Asked, false)
		}
		moments := 0
		for range f.commitTimes.Range {
			moments++
		}
		equal(t, moments < len(ids)/2, true)
	})
}

func TestMachinesThatStoreAnswersAtOnce(t *testing.T) {
	large := `{"configuration":{"a":"` + strings.Repeat("a", smallAnswer) + `"}}`
	for _, c := range []struct {
		answer        string
		workers, busy int
	}{
		{goodAnswer, unsetWorkers, defaultWorkers},
		{goodAnswer, 3, 3},
		{large, unsetWorkers, min(runtime.NumCPU(), defaultWorkers)},
	} {
		simulate(t, config.ProvisionConfig{Default: c.answer, Workers: c.workers}, func(t *testing.T, f *testFleet) {
			f.answerTime.Store(int64(2 * time.Second))
			f.joinMany(defaultWorkers)
			f.metrics(fmt.Sprint("busy_workers ", c.busy))
			time.Sleep(time.Minute)
		})
	}
}

func TestJobKnowsOfAnExpiredCertificateBeforeThatIsCommitted(t *testing.T) {
	simulate(t, withDefault, func(t *testing.T, f *testFleet) {
		id := f.joinMany(1)[0]
		member, _ := f.View().Member(id)
		record := member.Provision
		record.Answer.ExpiredAt = 1
		hasExpired := func() bool { return f.leader.Load().newJob(t.Context(), id, record).member.Origin.Expired }

		equal(t, hasExpired(), false) // "pacectl helper --accept" leaves this, and it must last.
		record.Answer.Number++
		equal(t, hasExpired(), true)
	})
}
