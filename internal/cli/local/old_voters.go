package local

// Before a restore, this file asks the backup's voters whether the fleet still works.
// A restore for a test would otherwise take over that fleet.

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet/follow"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/transport"
	"pace-node/internal/util/async"
)

const (
	// oldVoterTimeout is all the time that a restore loses if the voters are unreachable.
	oldVoterTimeout = 3 * time.Second
	// forgetTime is how long a machine may still name a leader that is lost.
	forgetTime = follow.SilenceLimit + follow.HeartbeatEvery
)

// FindWorkingVoter returns the address of one of the backup's voters that has a leader, or "".
// ignored has the keys of the machine that gets the backup.
//
// A voter that leads counts at once. Another one counts only after it has had time to notice the loss of its leader.
func (m *Machine) FindWorkingVoter(
	ctx context.Context, backup api.RestorePreview, ignored []identity.PublicKey,
) (address string, err error) {
	var seed [32]byte // Any key may ask for a summary.
	rand.Read(seed[:])
	hub := transport.NewHub(transport.HubConfig{Key: identity.NewPrivateKey(seed), Proxy: m.Proxy()})
	defer hub.Close()

	addresses := backup.VoterAddresses
	for began := time.Now(); ; {
		summaries := make([]wire.Summary, len(addresses))
		async.Parallel(addresses, len(addresses), func(i int, address string) {
			summaries[i] = askSummary(ctx, hub, address, ignored)
		})

		hasLeader := func(s wire.Summary) bool { return s.FleetID == backup.FleetID && s.Leader.ID != "" }
		leads := func(s wire.Summary) bool { return hasLeader(s) && s.Leader.ID == s.Node }
		if at := slices.IndexFunc(summaries, leads); at >= 0 {
			return addresses[at], nil
		}
		at := slices.IndexFunc(summaries, hasLeader)
		switch {
		case at < 0:
			return "", interrupted(ctx)
		case time.Since(began) >= forgetTime:
			return addresses[at], nil
		}
		async.Sleep(ctx, oldVoterTimeout)
	}
}

// askSummary returns the zero Summary if no node answers at address, or if that node's key is ignored.
func askSummary(ctx context.Context, hub *transport.Hub, address string, ignored []identity.PublicKey) wire.Summary {
	ctx, cancel := context.WithTimeout(ctx, oldVoterTimeout)
	defer cancel()

	session, err := hub.Dial(ctx, address, nil) // Accept any key, because an earlier restore may have replaced it.
	if err != nil {
		return wire.Summary{}
	}
	defer session.Close(nil)

	// The session proves the key, so the answer's signature needs no nonce and no check.
	reply, err := transport.Call(ctx, session, wire.MethodFleetSummary, new(wire.FleetSummaryRequest).Append(nil))
	if err != nil || slices.Contains(ignored, session.Peer()) {
		return wire.Summary{}
	}
	answer, err := wire.DecodeFleetSummaryAnswer(reply)
	if err != nil {
		return wire.Summary{}
	}
	return answer.Summary
}

// OwnKeys returns this machine's public key, if it has one that this account can read.
func (m *Machine) OwnKeys() []identity.PublicKey {
	_, key, err := m.readKey()
	if err != nil {
		return nil
	}
	return []identity.PublicKey{key.Public()}
}
