package node

import (
	"context"
	"runtime"
	"testing"
	"time"

	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// liveMiB returns the reachable heap and the stacks of the whole process. Do not use it in parallel tests.
func liveMiB() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int((m.HeapAlloc + m.StackInuse) >> 20)
}

func TestLearnerCannotFillVoterMemory(t *testing.T) {
	work := wire.AppendRequest(nil, wire.VerbWork, make([]byte, 4<<20))
	status := wire.AppendRequest(nil, wire.VerbStatus, make([]byte, 64<<10))
	for name, request := range map[string][]byte{
		"forbidden verb, header only":   work[:wire.RequestHeaderSize],
		"allowed verb, nearly complete": status[:len(status)-1],
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 1, func(t *testing.T, s *sim) {
				s.expect = []string{"cloned"}
				voter := s.boot(0)
				time.Sleep(2 * time.Second)
				learner := s.boot(1)
				s.joined(voter, learner)
				bystander := s.boot(2)
				s.joined(voter, bystander)
				thief := s.mallory(threatened).hub(learner.key, addrOf(threatened))
				defer thief.Close()

				before, peak := liveMiB(), 0
				for range 31 {
					session, err := thief.Dial(t.Context(), endpointOf(0), nil)
					s.must(err)
					for range 64 {
						if stream, err := session.Open(t.Context()); err == nil {
							stream.Write(request) // fails once the voter closes the session
						}
					}
					time.Sleep(10 * time.Millisecond)
					if peak = max(peak, liveMiB()); peak > before+48 {
						t.Fatalf("memory grew from %d MiB to %d MiB", before, peak)
					}
				}
				t.Logf("%d MiB before, %d MiB at the peak", before, peak)

				// Control: other keys are served during the attack, and the stolen key after it.
				s.must(bystander.hello(t.Context(), bystander.hub.ByKey(voter.Key())))
				thief.Close()
				s.want(time.Minute, "both learners follow", func() bool { return s.oneFleet(voter) })
			})
		})
	}
}

func TestForbiddenVerbIsRefusedFromItsHeader(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *sim) {
		voter := s.boot(0)
		time.Sleep(2 * time.Second)
		learner := s.boot(1)
		s.joined(voter, learner)
		up, down := learner.hub.ByKey(voter.Key()), voter.hub.ByKey(learner.Key())
		body := make([]byte, 4<<20)

		stream, err := up.Open(t.Context())
		s.must(err)
		defer stream.Close()
		stream.Write(wire.AppendRequest(nil, wire.VerbWork, body)[:wire.RequestHeaderSize])
		stream.SetReadDeadline(time.Now().Add(time.Second))
		var status [1]byte
		if _, err := stream.Read(status[:]); err != nil || wire.Status(status[0]) != wire.StatusError {
			t.Fatalf("no refusal before the body: status %d, %v", status[0], err)
		}

		// Five rounds exceed the memory limit, unless finished requests stop counting.
		for range 5 {
			_, err = transport.Call(t.Context(), up, wire.VerbWork, body)
			if refusalCode(t, err) != wire.CodeRosterNotApplied {
				t.Fatalf("a sender that writes the whole body must get the refusal, got %v", err)
			}
			// Control: the leader may send this verb, so the body reaches the decoder.
			_, err = transport.Call(t.Context(), down, wire.VerbWork, body)
			if refusalCode(t, err) != wire.CodeMalformed {
				t.Fatalf("the leader's body was not decoded: %v", err)
			}
		}
	})
}

func TestAbandonedJoinRequestsDoNotQueueUp(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *sim) {
		leader := s.boot(0)
		busy := make(chan struct{})
		defer close(busy)
		leader.post(func(time.Time) { <-busy })
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		ended := make(chan struct{}, 20)
		for range cap(ended) {
			go func() {
				leader.Enroll(ctx, local, wire.EnrollRequest{}, nil)
				ended <- struct{}{}
			}()
		}
		time.Sleep(2 * time.Millisecond)
		if left := cap(ended) - len(ended); left > 1 {
			t.Errorf("%d abandoned requests wait for the event loop", left)
		}
	})
}
