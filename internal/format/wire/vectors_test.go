package wire

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"os"
	"testing"
)

type hexBytes []byte

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.AppendDecode(nil, text)
	return err
}

// vector is an entry of testdata/discovery.json.
type vector struct {
	Name, Cluster, Challenger, Node, Leader, LeaderEndpoint, OwnEndpoint, RaftEndpoint, Endpoint string
	Host, TargetCluster, TargetNode, TargetRaftEndpoint                                          string

	Bytes, Message, Signature, Nonce, PublicA, LeaderKey, Challenge, Roster, EpochKey, Serial7 hexBytes

	Members        []string
	State          SummaryState
	Outcome        JoinState
	Created, Total uint64
}

func TestPublishedVectors(t *testing.T) {
	var list []vector
	text, _ := os.ReadFile("testdata/discovery.json")
	if err := json.Unmarshal(text, &list); err != nil {
		t.Fatal(err)
	}
	vectors := map[string]vector{}
	for _, v := range list {
		vectors[v.Name] = v
	}
	summary, key := vectors["summary"].Bytes, [32]byte(vectors["keys"].PublicA)

	for _, v := range list {
		check := func(got, want []byte) {
			if !bytes.Equal(got, want) {
				t.Errorf("%s:\n got %x\nwant %x", v.Name, got, want)
			}
		}
		switch v.Name {
		case "summary", "smallest summary":
			s := Summary{
				FleetID: v.Cluster, State: v.State, Created: v.Created, Node: v.Node, RaftEndpoint: v.RaftEndpoint,
				Members: v.Members, Total: v.Total, OwnEndpoint: v.OwnEndpoint,
				Leader: Leader{ID: v.Leader, Endpoint: v.LeaderEndpoint},
			}
			s.Leader.HasKey = copy(s.Leader.Key[:], v.LeaderKey) > 0
			check(AppendSummary(nil, &s), v.Bytes)
		case "beacon":
			check(EncodeBeacon(summary), v.Bytes)
		case "challenge":
			got, _ := EncodeChallenge(v.Challenger, [32]byte(v.Nonce), ProofSize(len(summary)))
			check(got, v.Bytes)
		case "proof":
			check(EncodeProof(summary, [32]byte(v.Nonce), key, [64]byte(v.Signature)), v.Bytes)
			check(DiscoveryProofMessage(v.Challenger, [32]byte(v.Nonce), summary, key).Bytes(), v.Message)
		case "cookie":
			mac := hmac.New(sha256.New, v.EpochKey)
			mac.Write(CookieFields(7, v.Challenger, v.TargetCluster, v.TargetNode, v.TargetRaftEndpoint, v.Host))
			check(mac.Sum(nil)[:24], v.Serial7[8:])
		case "fleet summary over TCP":
			check(FleetSummaryMessage([32]byte(vectors["proof"].Nonce), summary, key).Bytes(), v.Message)
		case "enrollment request":
			r := EnrollRequest{ID: v.Node, Endpoint: v.Endpoint, Role: RoleLearner, Key: key, Nonce: [32]byte(v.Nonce)}
			check(r.Message().Bytes(), v.Message)
		case "enrollment answer approved", "enrollment answer pending":
			a := EnrollAnswer{Outcome: v.Outcome, Roster: v.Roster}
			a.HasChallenge = copy(a.Challenge[:], v.Challenge) > 0
			check(a.Message([32]byte(v.Nonce), v.Node, key, v.Cluster).Bytes(), v.Message)
		}
	}
}
