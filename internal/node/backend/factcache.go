package backend

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/fleet"
	"pace-node/internal/format/wire"
	"pace-node/internal/membership"
	"pace-node/internal/membership/lastseen"
	"pace-node/internal/transport"
)

// Each voter keeps all machines' facts, and when and where each was last seen. It copies newer entries from the other
// voters, and factfile.go saves them.
// They stay out of the fleet's state, because no rule reads them. So a machine that reports, comes or goes causes no
// commit, and no traffic to the learners.

const (
	copyFactsEvery = time.Minute

	factsPartSize = 256 << 10 // bytes of names and values, after which a list continues in another part
	entrySize     = 192       // roughly what a machine adds to a part, besides its facts
)

// holdsFacts reports whether this machine keeps all machines' facts: it is a voter, or is being promoted or demoted.
func holdsFacts(status *membership.Status) bool {
	self, isMember := status.Self()
	return isMember && self.Role != fleet.RoleLearner
}

func keepsFactsOfOthers(status *membership.Status) bool {
	return holdsFacts(status) && status.Fleet.Len() > 1
}

// ReportFacts stores the sender's facts.
func (b *Backend) ReportFacts(_ context.Context, from api.Sender, facts wire.Facts) (api.None, error) {
	switch {
	case !facts.Valid():
		return api.None{}, api.Malformed("report-facts", errors.New("the facts are invalid, or over the limits"))
	case !holdsFacts(b.Manager.Status()):
		// Any voter would do, but this is the usual error for asking a learner.
		return api.None{}, b.Manager.NotLeader()
	}
	b.Manager.Seen.Report(from.Key, facts)
	return api.None{}, nil
}

// CopyFacts gives another voter one part of the list, starting after the id query.After. If query.Since is set, the
// part has only what has changed after that version. Otherwise it has all members.
func (b *Backend) CopyFacts(_ context.Context, _ api.Sender, query api.FactsQuery) (api.FactsList, error) {
	table := b.Manager.Seen
	list := api.FactsList{Machines: []api.MachineFacts{}, Version: table.Version(), LedMS: table.Clock().Milliseconds()}
	size := 0
	for m := range b.Manager.View().MembersAfter(query.After) {
		record := table.Of(m.Key)
		if query.Since > 0 && max(record.FactsVersion, record.ContactVersion) <= query.Since {
			continue
		}

		entry := b.contactEntry(m)
		entry.Online = b.Manager.Online(m)
		if record.FactsVersion > query.Since {
			entry.Facts = record.Facts
			entry.ReportedMS = api.MillisecondsSince(record.Reported)
		}
		list.Machines = append(list.Machines, entry)
		size += entrySize + entry.Facts.Size()
		if size >= factsPartSize {
			list.Next = m.ID
			break
		}
	}
	return list, nil
}

// contactEntry returns the entry of a member, without its facts.
func (b *Backend) contactEntry(m fleet.Member) api.MachineFacts {
	contact := b.Manager.LastContact(m)
	return api.MachineFacts{
		ID: m.ID, HeardMS: api.MillisecondsSince(contact.At), LedMS: new(contact.Clock.Milliseconds()),
		Left: contact.Left, From: contact.Host, BehindNAT: contact.BehindNAT,
	}
}

// boundedMS converts milliseconds from another voter or a file. A huge number would overflow a Duration.
func boundedMS(ms int64) time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return api.Millis(min(max(ms, 0), century.Milliseconds()))
}

// mergeEntry adds an entry from another voter or from a file. Its ages count back from asOf.
func (b *Backend) mergeEntry(entry api.MachineFacts, asOf time.Time) {
	member, isMember := b.Manager.View().Member(entry.ID)
	if !isMember {
		return
	}

	contact := lastseen.Contact{Left: entry.Left}
	if entry.HeardMS != nil {
		contact.At = asOf.Add(-boundedMS(*entry.HeardMS))
	}
	if entry.LedMS != nil {
		contact.Clock = boundedMS(*entry.LedMS)
	}
	if wire.ValidEndpoint(net.JoinHostPort(entry.From, "1")) {
		contact.Address = lastseen.Address{Host: entry.From, BehindNAT: entry.BehindNAT}
	}
	if !b.Manager.Online(member) {
		b.Manager.Seen.Merge(member.Key, contact)
	}
	if entry.ReportedMS != nil && entry.Facts.Valid() {
		b.Manager.Seen.MergeFacts(member.Key, entry.Facts, asOf.Add(-boundedMS(*entry.ReportedMS)))
	}
}

// factsCopy is how far this machine has copied from another voter.
type factsCopy struct {
	version uint64                      // of that voter's table
	online  map[string]lastseen.Address // the machines that are online there, by id
}

// copyFrom fetches what has changed on a voter since the last call with c.
func (b *Backend) copyFrom(ctx context.Context, voter *transport.Session, c *factsCopy) error {
	// Count the ages from before the request. An entry may then look older than it is, but never newer.
	began := time.Now()
	list, err := api.ReadFacts(ctx, client.Node(voter, "a voter"), api.FactsQuery{Since: c.version})
	if err != nil {
		return err
	}

	c.version = list.Version
	if c.online == nil {
		c.online = map[string]lastseen.Address{}
	}
	b.Manager.Seen.Track(b.Manager.View())
	b.Manager.Seen.AdoptClock(boundedMS(list.LedMS))
	for _, entry := range list.Machines {
		b.mergeEntry(entry, began)
		delete(c.online, entry.ID)
		if entry.Online {
			c.online[entry.ID] = lastseen.Address{Host: entry.From, BehindNAT: entry.BehindNAT}
		}
	}

	// A learner may reach only that voter. It is seen for as long as that voter reports no change.
	for id, from := range c.online {
		b.mergeEntry(api.MachineFacts{
			ID: id, HeardMS: new(int64(0)), LedMS: &list.LedMS, From: from.Host, BehindNAT: from.BehindNAT,
		}, began)
		if _, isMember := b.Manager.View().Member(id); !isMember {
			delete(c.online, id)
		}
	}
	return nil
}

// KeepCopyingFacts copies from the other voters while this machine is a voter. It returns when ctx ends.
func (b *Backend) KeepCopyingFacts(ctx context.Context) {
	// A version is valid only until its voter restarts. So a new session starts with a full copy.
	var copies map[*transport.Session]factsCopy
	for {
		if !keepsFactsOfOthers(b.Manager.Status()) {
			copies = nil
		}
		if _, err := b.Manager.Wait(ctx, keepsFactsOfOthers); err != nil {
			return
		}

		voters := b.Manager.VoterSessions()
		next := map[*transport.Session]factsCopy{}
		for _, s := range voters {
			c := copies[s]
			_ = b.copyFrom(ctx, s, &c) // The next round tries again.
			next[s] = c
		}
		copies = next

		// Wait until the next copy is due. Stop waiting if a voter connects or disconnects, or the role changes.
		waiting, cancel := context.WithTimeout(ctx, copyFactsEvery)
		_, _ = b.Manager.Wait(waiting, func(status *membership.Status) bool {
			return !keepsFactsOfOthers(status) || !slices.Equal(b.Manager.VoterSessions(), voters)
		})
		cancel()
	}
}

// copyLastSeen asks each connected voter when it last saw each machine, because the regular copy may be a minute old.
func (b *Backend) copyLastSeen(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.CallTimeout)
	defer cancel()

	for _, s := range b.Manager.VoterSessions() {
		err := b.copyFrom(ctx, s, &factsCopy{})
		isGone := s.Err() != nil || api.HasCode(err, wire.CodeNotMember) // It is offline now, or has left by force.
		if err != nil && !isGone {
			voter, _ := b.Manager.View().ByKey(s.Peer())
			return api.Busy("the voter "+b.Manager.Status().NameOf(voter.ID)+" has not said which machines it sees",
				"Try again in two minutes. To check the voters, run: pacectl status")
		}
	}
	return nil
}
