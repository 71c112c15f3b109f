package recovery

// These tests show that a machine without a signing key can neither block a recovery, nor exhaust those that search.

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pace-node/internal/format/identity"
	"pace-node/internal/format/signed"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
	"pace-node/test/bundletest"
	"pace-node/test/netsim"
	"pace-node/test/sim"
)

// A long list would fill a machine's record, which could then not save that the machine follows.
func TestAMachinePassesOnOnlyTheSignerListThatItTrusts(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		hacked := x.addLearner(x.voter)
		colleague, own := bundletest.NewKey(s.T), bundletest.NewKey(s.T)
		real := x.signers(nil, []signed.Key{x.ops.Public, colleague.Public})

		serial := time.Now().Unix()
		savedWith := func(versions ...string) []string {
			serial++
			confirmation := x.voter.Confirmation(x.ops, serial)
			x.show(hacked, confirmation, versions...)
			s.Soon(saved(x.voter, confirmation))
			return x.voter.API().Manager.Status().Signers
		}

		forged, err := signed.Chain{}.Sign(hacked.FleetID(), []signed.Key{own.Public}, nil, own.Signer)
		s.Must(err)
		s.Equal(len(savedWith(forged.Signed()...)), 0)

		// No signature covers the text before the signature's first line.
		padded := strings.Replace(real.Latest().Signed, "\n", "\n"+strings.Repeat("x", 100_000)+"\n", 1)
		s.Equal(len(savedWith(padded)), 0)

		s.Equal(savedWith(real.Signed()...), real.Signed()) // control
	})
}

// stall keeps offering victim a confirmation from attacker's address, and never hands it over.
// The attacker knows the fleet's secret, so it can use any key.
func stall(s *sim.Sim, attacker, victim *sim.Machine, key identity.PrivateKey) {
	ctx := s.Context()
	hub := transport.NewHub(transport.HubConfig{
		Key:    key,
		Dialer: s.TCP.Dialer(attacker.Addr),
		Serve:  func(ctx context.Context, _ *transport.Session, _ net.Conn) { <-ctx.Done() },
	})
	s.Cleanup(hub.Close)
	session, err := hub.Dial(ctx, victim.Endpoint(), nil)
	s.Must(err)

	hello := sim.JSON(wire.Hello{
		ID:           key.Public().MachineID(),
		Wire:         []int{wire.ProtocolVersion},
		Confirmation: "another",
		Proof:        identity.FleetSecretProof(attacker.API().Env.Dir.Record().FleetSecret, key.Public()),
	})
	_, err = transport.Call(ctx, session, wire.MethodHello, hello)
	s.Must(err)
	go func() {
		for async.Sleep(ctx, 5*time.Second) {
			_, _ = transport.Call(ctx, session, wire.MethodHello, hello)
		}
	}()
}

func TestOffersThatStallDoNotDelayARealOne(t *testing.T) {
	sim.Run(t, func(s *sim.Sim) {
		x := newShops(s)
		hacked, victim := x.addLearner(x.voter), x.addLearner(x.voter)
		backup := x.voter.Backup()
		x.voter.Crash()
		voter := x.restoreAt(sim.Addr(150), backup)

		for i := range 40 {
			stall(s, hacked, victim, sim.Key(i))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		s.Must(voter.Confirm(x.ops))
		s.Within(30*time.Second, victim.Follows(voter))
	})
}

// poseAsLeaders answers on many ports of an address, each with another key. Each claims to lead the fleet, and names
// a port that nobody has heard of yet as its address. It returns the number of greetings.
func poseAsLeaders(s *sim.Sim, first netip.AddrPort, ports int, fleetID, secret string) *atomic.Int32 {
	var named, greetings atomic.Int32
	endpoint := func(i int) netip.AddrPort {
		if i == 0 {
			return first
		}
		return netip.AddrPortFrom(first.Addr(), uint16(10000+i))
	}

	for i := range ports {
		key := sim.Key(i)
		id := key.Public().MachineID()
		serve := func(_ context.Context, _ *transport.Session, stream net.Conn) {
			request, payload, _ := netsim.ReadRequest(stream)
			if request.Method == wire.MethodHello {
				greetings.Add(1)
				hello := wire.Hello{ID: id, FleetID: fleetID, Proof: identity.FleetSecretProof(secret, key.Public())}
				netsim.WriteReply(stream, wire.StatusOK, sim.JSON(hello))
				return
			}

			asked, _ := wire.DecodeFleetSummaryRequest(payload)
			raw, _ := wire.FitSummary(&wire.Summary{
				FleetID: fleetID, State: wire.StateEstablished, Node: id, Total: 1,
				Leader: wire.Leader{ID: id, Endpoint: endpoint(int(named.Add(1))).String()},
			})
			answer := wire.FleetSummaryAnswer{Raw: raw, Key: key.Public()}
			answer.Signature = key.Sign(wire.FleetSummaryMessage(asked.Nonce, raw, answer.Key))
			netsim.WriteReply(stream, wire.StatusOK, answer.Append(nil))
		}

		listener, err := s.TCP.Listen(endpoint(i))
		s.Must(err)
		hub := transport.NewHub(transport.HubConfig{
			Key: key, Serve: serve,
			Admission: transport.Admission{Known: func(identity.PublicKey) bool { return true }},
		})
		s.Cleanup(hub.Close)
		go hub.Serve(listener)
	}
	return &greetings
}

func TestWhoeverAnswersAtTheVotersAddressHoldsFewSessions(t *testing.T) {
	for name, knowsSecret := range map[string]bool{"a stranger": false, "a removed machine": true} {
		sim.Sub(t, name, func(s *sim.Sim) {
			x := newShops(s)
			kiosk := x.addKiosk(x.voter)
			secret := "wrong"
			if knowsSecret {
				secret = kiosk.API().Env.Dir.Record().FleetSecret
			}
			x.voter.Crash()

			const keys = 24
			greetings := poseAsLeaders(s, netip.MustParseAddrPort(x.voter.Endpoint()), 2*keys, kiosk.FleetID(), secret)
			s.Within(time.Hour, func() bool { return greetings.Load() >= 3*keys/2 })

			// A session with a machine that knows the fleet's secret stays, because a restored voter shows its
			// confirmation there.
			sessions := func() int { return len(kiosk.API().Manager.Hub.Sessions()) }
			s.Soon(func() bool { return sessions() <= 16 && (sessions() > 0) == knowsSecret })
		})
	}
}
