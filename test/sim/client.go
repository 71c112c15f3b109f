package sim

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"strings"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/server"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/test/netsim"
)

// Key returns the i-th of a series of keys that no machine has.
func Key(i int) identity.PrivateKey {
	return identity.NewPrivateKey([32]byte{'k', byte(i), byte(i >> 8)})
}

// Client is a session that a test holds with a machine, under any key.
type Client struct {
	*transport.Session
	hub *transport.Hub
	sim *Sim
}

// ID returns the machine id of Key(i).
func ID(i int) string { return Key(i).Public().MachineID() }

// Connect opens a session to m. It lasts until Close or the end of the test.
func (m *Machine) Connect(key identity.PrivateKey, from netip.Addr) *Client {
	m.sim.Helper()
	hub := transport.NewHub(transport.HubConfig{Key: key, Dialer: m.sim.TCP.Dialer(from)})
	m.sim.Cleanup(func() { hub.Close() })
	session, err := hub.Dial(m.sim.Context(), m.Endpoint(), nil)
	m.sim.Must(err)
	return &Client{session, hub, m.sim}
}

// Close ends the session.
func (c *Client) Close() { c.hub.Close() }

// Closed checks that the session has ended.
func (c *Client) Closed() bool { return c.Err() != nil }

// Call sends a request and discards the answer.
func (c *Client) Call(method wire.Method, payload []byte) error {
	_, err := transport.Call(c.sim.Context(), c.Session, method, payload)
	return err
}

// Do requests an operation and discards the answer.
func (c *Client) Do(r api.Request) error { return c.Call(r.Method, r.Payload) }

// JSON encodes a payload.
func JSON(v any) []byte {
	encoded, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return encoded
}

// Hello returns a valid Hello. Its name is the worst case for the size of a JSON document.
func Hello(id, fleetID string) []byte {
	return JSON(wire.Hello{
		ID: id, FleetID: fleetID, Name: strings.Repeat("<", fleet.MaxName),
		Wire: []int{wire.ProtocolVersion}, Format: fleet.Format, ClockMS: time.Now().UnixMilli(),
	})
}

// SendJoinRequest sends m a join request, and returns the answer's outcome or the refusal's code.
func (m *Machine) SendJoinRequest(id string, key identity.PrivateKey, from netip.Addr) any {
	m.sim.Helper()
	c := m.Connect(key, from)
	defer c.Close()
	m.sim.Must(c.Call(wire.MethodHello, Hello(id, "")))

	r := wire.EnrollRequest{ID: id, Endpoint: Endpoints(from).Fleet, Role: wire.RoleLearner, Key: key.Public()}
	r.Signature = key.Sign(r.Message())
	encoded, err := transport.Call(m.sim.Context(), c.Session, wire.MethodEnroll, r.Append(nil))
	if err != nil {
		return m.sim.Refused(err)
	}
	answer, err := wire.DecodeEnrollAnswer(encoded)
	m.sim.Must(err)
	return answer.Outcome
}

// Peer returns m as the sender of a request.
func (m *Machine) Peer() server.Peer { return server.Peer{Key: m.Key()} }

// orderLink delivers orders straight to one node, without a session.
type orderLink struct{ from, target *Machine }

func (l orderLink) View() *fleet.View { return l.from.View() }

func (l orderLink) Call(ctx context.Context, _ string, _ wire.Method, payload []byte) ([]byte, error) {
	return l.target.API().Order(ctx, l.from.Peer(), payload)
}

// SendOrder sends any order under the key of from, as a hacked leader could.
func SendOrder[In, Out any](from, target *Machine, order api.Order[In, Out], in In) (Out, error) {
	return order.Send(from.sim.Context(), orderLink{from: from, target: target}, "", in)
}

// SendStep is SendOrder for a step of provisioning. It adds a valid lease.
func SendStep[Body, Out any](from, target *Machine, order api.Order[api.Step[Body], Out], body Body) error {
	_, err := SendOrder(from, target, order, api.Step[Body]{Lease: target.Query().Lease, Body: body})
	return err
}

// TakesWorkFrom checks that m stores a configuration that the leader sends.
func (m *Machine) TakesWorkFrom(leader *Machine) Check {
	return func() bool {
		body := wire.ConfigureBody{Configuration: map[string]string{"a": "b"}}
		return SendStep(leader, m, api.OrderConfigure, body) == nil
	}
}

// Impersonate serves sessions at the address and under the key of the stopped machine m, for a while.
func (m *Machine) Impersonate(d time.Duration, serve func(wire.Method, net.Conn)) {
	listener, err := m.sim.TCP.Listen(netip.MustParseAddrPort(m.Endpoint()))
	m.sim.Must(err)
	handle := func(_ context.Context, _ *transport.Session, stream net.Conn) {
		request, _, _ := netsim.ReadRequest(stream)
		serve(request.Method, stream)
	}
	hub := transport.NewHub(transport.HubConfig{Key: m.PrivateKey(), Serve: handle})
	defer hub.Close()
	go hub.Serve(listener)
	time.Sleep(d)
}
