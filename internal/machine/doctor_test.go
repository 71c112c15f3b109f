package machine

import (
	"context"
	"errors"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/doctor"
	"pace-node/internal/host"
	"pace-node/internal/identity"
	"pace-node/internal/probe"
	"pace-node/internal/transport"
	"pace-node/internal/wire"
)

// blind are eyes that see a machine on which nothing is to be seen; nothing leaves the test.
func blind() eyes {
	return eyes{
		srv:      func(context.Context, string, string) (string, []transport.SRV, error) { return "", nil, nil },
		endpoint: func(context.Context, string) probe.Endpoint { return probe.Endpoint{ConnectErr: errors.New("refused")} },
		dials:    func(context.Context, string) error { return errors.New("refused") },
		beacon:   func(context.Context, string) error { return errors.New("no answer") },
		interfaces: func(transport.InterfaceRules) ([]transport.InterfaceChoice, string, error) {
			return []transport.InterfaceChoice{{Name: "eth0", Addr: netip.MustParsePrefix("10.1.0.2/16"), Broadcast: netip.MustParseAddr("10.1.255.255"), Used: true}}, "eth0", nil
		},
		run: func(context.Context, string, string, ...string) (host.Result, error) {
			return host.Result{}, errors.New("no such program")
		},
	}
}

func askOf(node *api.NodeStatus, facts *api.NodeFacts) api.DoctorAsk {
	return api.DoctorAsk{
		Node: func(context.Context) (api.NodeStatus, error) {
			if node == nil {
				return api.NodeStatus{}, errors.New("no socket")
			}
			return *node, nil
		},
		Facts:    func(context.Context) (api.NodeFacts, error) { return *facts, nil },
		Progress: func(string) {},
	}
}

func patient(t *testing.T, args ...string) *Machine {
	return New(fake{service: filepath.Join(t.TempDir(), "s")}, settings(t, append([]string{"--listen=127.0.0.1:0", "--listen-raft=127.0.0.1:0", "--admin-listen="}, args...)...))
}

func TestCollectWithoutANode(t *testing.T) {
	f := patient(t).collect(t.Context(), askOf(nil, nil), blind())
	if f.Node != nil || f.Silent.Err != "no socket" || !f.State.Absent || f.State.Size == 0 {
		t.Errorf("%+v", f)
	}
}

func TestCollectRemote(t *testing.T) {
	key := identity.NewPrivateKey([32]byte{1}).Public()
	see := blind()
	see.endpoint = func(_ context.Context, endpoint string) probe.Endpoint {
		if endpoint != "birch:6674" {
			t.Errorf("asked %s", endpoint)
		}
		return probe.Endpoint{Addresses: []string{"10.1.0.3"}, Key: key, Offset: time.Hour, Hello: wire.Hello{ID: "b", Name: "birch", Version: "1", Wire: []int{1}},
			Summary: wire.Summary{Cluster: "cc", State: wire.StateEstablished, Total: 4, RaftEndpoint: "192.0.2.1:6680"}}
	}
	see.dials = func(_ context.Context, endpoint string) error {
		if endpoint != "birch:6680" {
			t.Errorf("dials %s: another machine says where", endpoint)
		}
		return nil
	}
	r, err := patient(t).collectRemote(t.Context(), "birch", askOf(&api.NodeStatus{FleetID: "cc@k", Version: "1"}, nil), see)
	if err != nil || r.Key != key.String() || r.OwnCluster != "cc" || r.Raft != "birch:6680" || r.RaftErr != "" || r.UDP || r.ClockAhead != time.Hour || r.Members != 4 {
		t.Errorf("%v %+v", err, r)
	}
	if d := reportOf(nil, doctor.ExamineRemote(&r)); d.Verdict != "warning" {
		t.Errorf("%+v", d)
	}
	if _, err := patient(t).collectRemote(t.Context(), "a b", askOf(nil, nil), see); err == nil || remedyOf(err) == "" {
		t.Errorf("no machine: %v", err)
	}
}
