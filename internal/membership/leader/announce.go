package leader

// This file keeps each member's entry in the fleet's state in line with what the member says about itself.

import (
	"bytes"
	"context"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/util/limit"
)

// announceRate limits how often one member changes its own entry. Every change goes to every machine.
var announceRate = limit.Rate{Burst: 16, Every: time.Second}

// Announce commits what a member says about itself, such as its name, version and addresses. It does nothing if the
// fleet's state already says the same.
func (t *Term) Announce(ctx context.Context, id string, a wire.Announce) error {
	view := t.manager.View()
	member, _ := view.Member(id)
	announce := fleet.AnnounceOf(id, a)

	// Without a recovery, the state lists all certificates, so ignore what the machine reports.
	announce.ForgottenCertificate = view.Recovered() && a.Agent.Certified && !member.Provision.Certificate.Exists()
	if isAnnounced(member, announce) {
		return nil
	}

	t.mu.Lock()
	bucket := t.announced[id]
	allowed := bucket.Take(time.Now(), announceRate)
	t.announced[id] = bucket
	t.mu.Unlock()
	if !allowed {
		return api.Busy("this machine announces changes too often", "Try again in a second.")
	}

	_, err := t.manager.Propose(ctx, fleet.Command{Payload: announce})
	return err
}

// isAnnounced reports whether the member's entry already says what the announcement says.
func isAnnounced(m fleet.Member, a fleet.Announce) bool {
	if m.Awaited {
		return false // The first announcement is always committed, because it shows that the machine has arrived.
	}

	sameDescription := m.Name == a.Name && bytes.Equal(m.Details.Encode(), a.Details)
	samePlatform := m.Platform == a.Platform && m.Distribution == a.Distribution
	sameBuild := m.Version == a.Version && m.Format == a.Format
	// An announcement without a consensus endpoint does not count as a change of that endpoint.
	sameRaft := a.Endpoints.Raft == "" || m.Endpoints.Raft == a.Endpoints.Raft
	sameEndpoints := sameRaft && m.Endpoints.Fleet == a.Endpoints.Fleet
	sameMachine := sameDescription && samePlatform && sameBuild
	return sameMachine && sameEndpoints && m.ForgottenCertificate == a.ForgottenCertificate
}
