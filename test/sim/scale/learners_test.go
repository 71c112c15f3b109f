//go:build unix

package scale

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"testing"

	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/internal/util/version"
)

// childVariable makes the test binary run learners. It holds their number, the voter's endpoint and their revision.
const childVariable = "PACE_TEST_LEARNERS"

func TestMain(m *testing.M) {
	var count int
	var endpoint string
	var revision uint64
	if _, err := fmt.Sscan(os.Getenv(childVariable), &count, &endpoint, &revision); err != nil {
		os.Exit(m.Run())
	}
	go runLearners(count, endpoint, revision)
	io.Copy(io.Discard, os.Stdin)
}

func learnerID(i int) string { return fmt.Sprintf("f-%04d", i) }

func learnerKey(i int) identity.PrivateKey {
	return identity.NewPrivateKey([32]byte{1: byte(i >> 8), 2: byte(i), 3: 77})
}

// must ends the child process on an error, which fails the parent's test.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal("learner: ", err)
	}
	return value
}

// runLearners prints each revision when all learners have received it.
func runLearners(count int, endpoint string, start uint64) {
	received := make(chan uint64, count)
	handshakes := make(chan struct{}, 8)
	for i := range count {
		go func() {
			handshakes <- struct{}{}
			next := subscribe(i, endpoint, start)
			<-handshakes

			received <- start
			for {
				if revision, ok := completedRevision(must(next())); ok {
					received <- revision
				}
			}
		}()
	}

	learnersAt := map[uint64]int{}
	for revision := range received {
		if learnersAt[revision]++; learnersAt[revision] == count {
			fmt.Println(revision)
		}
	}
}

// subscribe opens the session of learner i, and returns a function that reads the next push.
func subscribe(i int, endpoint string, revision uint64) func() ([]byte, error) {
	ctx := context.Background()
	trust := func(identity.PublicKey) bool { return true }
	hub := transport.NewHub(transport.HubConfig{
		Key: learnerKey(i), Admission: transport.Admission{Known: trust, Member: trust},
	})
	session := must(hub.Dial(ctx, endpoint, nil))
	hello := wire.Hello{
		ID: learnerID(i), Name: "x", Platform: version.Platform(), Version: version.Version,
		Wire: []int{wire.ProtocolVersion}, Format: fleet.Format,
	}
	must(transport.Call(ctx, session, wire.MethodHello, must(json.Marshal(hello))))

	request := must(json.Marshal(wire.FollowRequest{Revision: revision}))
	_, next, _, err := transport.Subscribe(ctx, session, wire.MethodFollow, request)
	return must(next, err)
}

// completedRevision returns the revision that a learner has after this push, if the push completes one.
func completedRevision(push []byte) (revision uint64, ok bool) {
	switch must(wire.ReadPushKind(push)) {
	case wire.PushHeartbeat, wire.PushShortHeartbeat:
		return 0, false
	case wire.PushSnapshot:
		chunk := must(wire.DecodeSnapshotChunk(push))
		return chunk.Revision, chunk.Index+1 == chunk.Count
	default:
		return must(wire.DecodeCommandPush(push)).Revision, true
	}
}
