package wire_test

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
)

type hexBytes []byte

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.AppendDecode(nil, text)
	return err
}

// vector is an entry of testdata/discovery.json.
type vector struct {
	Name, Cluster, Challenger, Node, Leader, LeaderEndpoint, OwnEndpoint, RaftEndpoint, Endpoint string
	Host, TargetCluster, TargetNode, TargetRaftEndpoint, Text, TextA, TextB                      string

	Bytes, Message, Signature, Nonce, LeaderKey, Challenge, Roster, EpochKey, Serial7 hexBytes
	SeedA, SeedB, PublicA, PublicB                                                    hexBytes

	Members        []string
	State          wire.SummaryState
	Outcome        wire.JoinState
	Created, Total uint64
	ProofSize      int
}

// worstCase returns the summary that the note of the vector "worst case" describes.
func worstCase() *wire.Summary {
	const endpoint = "255.255.255.255:65535"
	id := strings.Repeat("x", wire.MaxID)
	return &wire.Summary{
		FleetID: id, Node: id, Members: slices.Repeat([]string{id}, wire.MaxMembers),
		RaftEndpoint: endpoint, OwnEndpoint: endpoint, Leader: wire.Leader{ID: id, Endpoint: endpoint, HasKey: true},
	}
}

func publicKeyOf(seed []byte) identity.PublicKey {
	return identity.NewPrivateKey([32]byte(seed)).Public()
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
		case "keys":
			a, b := publicKeyOf(v.SeedA), publicKeyOf(v.SeedB)
			check(a[:], v.PublicA)
			check(b[:], v.PublicB)
			check([]byte(a.String()), []byte(v.TextA))
			check([]byte(b.String()), []byte(v.TextB))
		case "summary", "smallest summary":
			s := wire.Summary{
				FleetID: v.Cluster, State: v.State, Created: v.Created, Node: v.Node, RaftEndpoint: v.RaftEndpoint,
				Members: v.Members, Total: v.Total, OwnEndpoint: v.OwnEndpoint,
				Leader: wire.Leader{ID: v.Leader, Endpoint: v.LeaderEndpoint},
			}
			s.Leader.HasKey = copy(s.Leader.Key[:], v.LeaderKey) > 0
			check(wire.AppendSummary(nil, &s), v.Bytes)
		case "beacon":
			check(wire.EncodeBeacon(summary), v.Bytes)
		case "challenge":
			got, _ := wire.EncodeChallenge(v.Challenger, [32]byte(v.Nonce), wire.ProofSize(len(summary)))
			check(got, v.Bytes)
		case "proof":
			check(wire.EncodeProof(summary, [32]byte(v.Nonce), key, [64]byte(v.Signature)), v.Bytes)
			check(wire.DiscoveryProofMessage(v.Challenger, [32]byte(v.Nonce), summary, key).Bytes(), v.Message)
		case "cookie":
			mac := hmac.New(sha256.New, v.EpochKey)
			mac.Write(wire.CookieFields(7, v.Challenger, v.TargetCluster, v.TargetNode, v.TargetRaftEndpoint, v.Host))
			check(mac.Sum(nil)[:24], v.Serial7[8:])
		case "fleet summary over TCP":
			check(wire.FleetSummaryMessage([32]byte(vectors["proof"].Nonce), summary, key).Bytes(), v.Message)
		case "enrollment request":
			r := wire.EnrollRequest{
				ID: v.Node, Endpoint: v.Endpoint, Role: wire.RoleLearner, Key: key, Nonce: [32]byte(v.Nonce),
			}
			check(r.Message().Bytes(), v.Message)
		case "enrollment answer approved", "enrollment answer pending":
			a := wire.EnrollAnswer{Outcome: v.Outcome, Roster: v.Roster}
			a.HasChallenge = copy(a.Challenge[:], v.Challenge) > 0
			check(a.Message([32]byte(v.Nonce), v.Node, key, v.Cluster).Bytes(), v.Message)
		case "worst case":
			if got := wire.ProofSize(len(wire.AppendSummary(nil, worstCase()))); got != v.ProofSize {
				t.Errorf("%s: the proof has %d bytes, want %d", v.Name, got, v.ProofSize)
			}
		case "RFC 8032 test 1":
			seed, _ := hex.DecodeString("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60")
			check([]byte(publicKeyOf(seed).String()), []byte(v.Text))
		default:
			t.Errorf("the vector %q is not checked: add a case for it", v.Name)
		}
	}
}
