package cli

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"pace-node/internal/api"
	"pace-node/internal/rollout/plan"
	"pace-node/internal/wire"
)

// statusAt describes 200 machines in a rollout. Each second, all ages change and five machines finish.
func statusAt(second int) []byte {
	status := api.FleetStatus{AgeMS: int64(second) * 1000}
	for i := range 200 {
		hash := sha256.Sum256([]byte{byte(i)})
		m := api.MemberStatus{
			ID: fmt.Sprintf("%x", hash[:16]), Key: fmt.Sprintf("%x", hash[8:]), Name: fmt.Sprint("m", i),
			ApprovedMS: int64(int(hash[0])*3600+second) * 1000, Configuration: plan.Outdated,
		}
		if i < 5*second {
			m.Configuration = plan.UpToDate
			m.Bundle = "20261224-140205"
		} else if i < 5*second+20 {
			m.Configuration = plan.Applying
			m.Activity = fmt.Sprintf("soaking, %ds left", i/5-second)
		}
		status.Members = append(status.Members, m)
	}

	status.Members = slices.Delete(status.Members, second, second+1) // One machine is added and one removed.
	document, _ := json.Marshal(status)
	return document
}

func TestRelaySendsLittleOfARepeatedAnswer(t *testing.T) {
	host := answerHistory{}
	workstation := answerHistory{}
	for second := range 40 {
		status := statusAt(second)
		for name, answer := range map[string][]byte{"overview": status, "node": status[:1000], "pause": []byte("{}")} {
			reply := relayReply{Answer: answer}
			host.compress(name, &reply)
			line, _ := json.Marshal(reply)
			if second > 0 && len(line) > len(status)/20 {
				t.Errorf("second %d: %s takes %d bytes for an answer of %d", second, name, len(line), len(answer))
			}

			if err := workstation.expand(name, &reply); err != nil || !bytes.Equal(reply.Answer, answer) {
				t.Fatalf("second %d: %s arrived changed: %v", second, name, err)
			}
		}
	}
}

func TestDeltaIsRefusedUnlessItRebuildsTheAnswer(t *testing.T) {
	delta := encodeDelta(statusAt(1), statusAt(2))
	if _, err := applyDelta(statusAt(1), delta); err != nil {
		t.Fatal(err)
	}

	if _, err := applyDelta(bytes.ToUpper(statusAt(1)), delta); err == nil {
		t.Error("a delta was applied to another previous answer")
	}
	if _, err := applyDelta(statusAt(1), delta[:len(delta)/2]); err == nil {
		t.Error("half a delta was applied")
	}
	if _, err := applyDelta(nil, encodeDelta(nil, make([]byte, wire.MaxStatusAnswer+1))); err == nil {
		t.Error("a delta grew beyond the largest answer")
	}
}

func FuzzDelta(f *testing.F) {
	f.Add([]byte(`{"a":1,"b":2,"c":3}`), []byte(`{"c":3,"a":1,,"b":2,"b":2,`))
	f.Add([]byte(""), []byte(","))
	f.Add([]byte("a,"), []byte(""))
	f.Add([]byte("a,"), []byte("crc!\x01\x02\x00"))
	f.Add([]byte("a,"), []byte("crc!\x00\x7e\x00"))
	f.Add([]byte("a,"), []byte("crc!\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, previous, answer []byte) {
		if got, err := applyDelta(previous, encodeDelta(previous, answer)); err != nil || !bytes.Equal(got, answer) {
			t.Errorf("got %q, %v", got, err)
		}

		// The same bytes as the edits of a hostile host must not cause a panic.
		var hostile bytes.Buffer
		compressor, _ := flate.NewWriter(&hostile, flate.NoCompression)
		compressor.Write(answer)
		compressor.Close()
		_, _ = applyDelta(previous, hostile.Bytes())
	})
}
