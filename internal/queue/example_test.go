package queue_test

import (
	"fmt"
	"time"

	"pace-node/internal/fleet"
	"pace-node/internal/queue"
)

// birch is reported twice, but gets one job. That job fails, and the retry succeeds.
func Example() {
	now := time.Unix(1_800_000_000, 0)
	cfg := queue.Config{Interval: time.Minute, Capacity: 10, Random: func() float64 { return 0.5 }}
	q := queue.New(now, cfg, fleet.New().View())

	// A real worker would run the helper between Start and Finish.
	work := func(result queue.Result) {
		if job, ok := q.Take(); ok && q.Start(now, job) == queue.Accepted {
			q.Finish(now, job, result)
			fmt.Println(job.ID, "is", queue.StateOf(q.Record(job.ID)))
		}
	}

	fmt.Println("event:", q.Add(now, queue.Request{ID: "birch", Source: queue.SourceEvent}))
	fmt.Println("discovery:", q.Add(now, queue.Request{ID: "birch", Source: queue.SourceDiscovery}))
	work(queue.Result{Outcome: queue.Error, Stage: queue.StageHelper, Error: "exit status 1"})

	// The queue has no clock. It tells the caller when to come back.
	now, _ = q.NextDue()
	for _, request := range q.Due(now) {
		fmt.Println("retry:", q.Add(now, request))
	}
	work(queue.Result{Outcome: queue.Provisioned, Digest: "5f3a"})

	// Output:
	// event: accepted
	// discovery: duplicate
	// birch is backing off
	// retry: accepted
	// birch is confirmed
}
