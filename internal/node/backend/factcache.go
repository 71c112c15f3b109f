package backend

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"pace-node/internal/api"
	"pace-node/internal/api/client"
	"pace-node/internal/fleet"
	"pace-node/internal/format/identity"
	"pace-node/internal/format/wire"
	"pace-node/internal/machine/statedir"
	"pace-node/internal/membership"
	"pace-node/internal/system/durable"
	"pace-node/internal/transport"
)

// Each voter keeps all machines' facts, and when it last saw each machine, in a file of its own.
// It copies newer entries from the other voters.
// The facts stay out of the fleet's state, because no rule reads them.
// So a machine's report causes no commit and reaches no learner. It only changes memory, which is saved now and then.

const (
	copyFactsEvery = time.Minute
	saveFactsEvery = 10 * time.Minute // and when the node stops

	factsPartSize = 256 << 10 // bytes of names and values, after which a list continues in another part
	entrySize     = 128       // roughly what a machine adds to a part, besides its facts
)

// factCache holds the latest facts of each member.
type factCache struct {
	mu      sync.Mutex
	byKey   map[identity.PublicKey]factEntry
	version uint64 // counts the changes, so that another voter can ask for only the newer entries
}

type factEntry struct {
	facts    wire.Facts // read-only
	reported time.Time
	version  uint64 // the cache's version when this entry was stored
}

// put stores the facts that a machine has sent itself.
func (f *factCache) put(key identity.PublicKey, facts wire.Facts, reported time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.putLocked(key, facts, reported)
}

// putCopy stores facts that come from another voter or from the file.
// It skips a copy that is outdated or changes nothing, or the voters would pass it back and forth.
func (f *factCache) putCopy(key identity.PublicKey, facts wire.Facts, reported time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.byKey[key]
	if reported.Before(old.reported) || maps.Equal(facts, old.facts) {
		return
	}
	f.putLocked(key, facts, reported)
}

func (f *factCache) putLocked(key identity.PublicKey, facts wire.Facts, reported time.Time) {
	if f.byKey == nil {
		f.byKey = map[identity.PublicKey]factEntry{}
	}
	f.version++
	f.byKey[key] = factEntry{facts: facts, reported: reported, version: f.version}
}

func (f *factCache) of(key identity.PublicKey) factEntry {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byKey[key]
}

func (f *factCache) latestVersion() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.version
}

func (f *factCache) keepOnly(keep func(identity.PublicKey) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byKey, func(key identity.PublicKey, _ factEntry) bool { return !keep(key) })
}

// holdsFacts reports whether this machine keeps all machines' facts: it is a voter, or is being promoted or demoted.
func holdsFacts(status *membership.Status) bool {
	self, isMember := status.Self()
	return isMember && self.Role != fleet.RoleLearner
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
	b.facts.put(from.Key, facts, time.Now())
	return api.None{}, nil
}

// CopyFacts gives another voter one part of the facts.
func (b *Backend) CopyFacts(_ context.Context, _ api.Sender, query api.FactsQuery) (api.FactsList, error) {
	return b.listFacts(b.Manager.View(), query), nil
}

// listFacts returns one part of the list, starting after the id query.After. If query.Since is set, the part has only
// the entries that were stored after that version of the cache. Otherwise it also has the members without facts.
func (b *Backend) listFacts(v *fleet.View, query api.FactsQuery) api.FactsList {
	list := api.FactsList{Machines: []api.MachineFacts{}, Version: b.facts.latestVersion()}
	size := 0
	for m := range v.MembersAfter(query.After) {
		entry := b.facts.of(m.Key)
		if query.Since > 0 && entry.version <= query.Since {
			continue
		}

		list.Machines = append(list.Machines, api.MachineFacts{
			ID: m.ID, Facts: entry.facts,
			ReportedMS: api.MillisecondsSince(entry.reported), HeardMS: api.MillisecondsSince(b.Manager.LastSeen(m)),
		})
		size += entrySize + entry.facts.Size()
		if size >= factsPartSize {
			list.Next = m.ID
			break
		}
	}
	return list
}

// mergeFacts adds the entries from another voter or from the file. Their times are ages, in milliseconds before asOf.
func (b *Backend) mergeFacts(machines []api.MachineFacts, asOf time.Time) {
	at := func(ms int64) time.Time {
		// Limit the age, because a huge number would overflow a Duration.
		const century = 100 * 365 * 24 * time.Hour
		return asOf.Add(-time.Duration(min(max(ms, 0), century.Milliseconds())) * time.Millisecond)
	}

	view := b.Manager.View()
	for _, m := range machines {
		member, isMember := view.Member(m.ID)
		if !isMember {
			continue
		}
		if m.HeardMS != nil {
			b.Manager.NoteSeen(member.Key, at(*m.HeardMS))
		}
		if m.ReportedMS != nil && m.Facts.Valid() {
			b.facts.putCopy(member.Key, m.Facts, at(*m.ReportedMS))
		}
	}
}

// KeepFacts loads the facts from the file. It then copies and saves them while this machine is a voter and is not alone
// in its fleet. It returns when ctx ends.
func (b *Backend) KeepFacts(ctx context.Context) {
	keepsFactsOfOthers := func(status *membership.Status) bool {
		return holdsFacts(status) && status.Fleet.Len() > 1
	}
	b.loadFacts()
	for {
		if _, err := b.Manager.Wait(ctx, keepsFactsOfOthers); err != nil {
			return
		}

		// copied has the version of each voter's cache up to which this machine has copied. A version is valid only
		// until that voter restarts. So the key is the session, and a new session starts with a full copy.
		copied := map[*transport.Session]uint64{}
		saved := time.Now()
		for ctx.Err() == nil && keepsFactsOfOthers(b.Manager.Status()) {
			voters := b.Manager.VoterSessions()
			copied = b.copyFacts(ctx, voters, copied)

			// Wait until the next copy is due. Stop waiting if a voter connects or disconnects, or the role changes.
			waiting, cancel := context.WithTimeout(ctx, copyFactsEvery)
			_, _ = b.Manager.Wait(waiting, func(status *membership.Status) bool {
				return !keepsFactsOfOthers(status) || !slices.Equal(b.Manager.VoterSessions(), voters)
			})
			cancel()
			if time.Since(saved) >= saveFactsEvery {
				b.saveFacts()
				saved = time.Now()
			}
		}

		if keepsFactsOfOthers(b.Manager.Status()) { // The loop has ended because the node is stopping.
			b.saveFacts()
			return
		}

		// This machine has become a learner, or is alone. It forgets the other machines' facts.
		b.facts.keepOnly(func(key identity.PublicKey) bool { return key == b.Env.Key.Public() })
		_ = os.Remove(b.factsPath()) // It may not exist yet.
	}
}

// copyFacts fetches what has changed on each voter since the version in copied. It returns the new versions.
func (b *Backend) copyFacts(
	ctx context.Context, voters []*transport.Session, copied map[*transport.Session]uint64,
) map[*transport.Session]uint64 {
	versions := map[*transport.Session]uint64{}
	for _, s := range voters {
		versions[s] = copied[s]
		began := time.Now()
		list, err := api.ReadFacts(ctx, client.Node(s, "a voter"), api.FactsQuery{Since: copied[s]})
		if err == nil {
			// Count the ages from before the request. An entry may then look older than it is, but never newer.
			b.mergeFacts(list.Machines, began)
			versions[s] = list.Version
		}
	}
	return versions
}

// copyLastSeen asks each connected voter when it last saw each machine, because a learner may reach only some voters.
// The regular copies leave out the machines whose facts have not changed.
func (b *Backend) copyLastSeen(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.CallTimeout)
	defer cancel()

	for _, s := range b.Manager.VoterSessions() {
		began := time.Now()
		list, err := api.ReadFacts(ctx, client.Node(s, "a voter"), api.FactsQuery{})
		isGone := s.Err() != nil || api.HasCode(err, wire.CodeNotMember) // It is offline now, or has left by force.
		if err != nil && !isGone {
			voter, _ := b.Manager.View().ByKey(s.Peer())
			return api.Busy("the voter "+b.Manager.Status().NameOf(voter.ID)+" has not said which machines it sees",
				"Try again in two minutes. To check the voters, run: pacectl status")
		}
		b.mergeFacts(list.Machines, began)
	}
	return nil
}

// factsFormat is the format of statedir.FactsFile.
const factsFormat durable.Format = 1

// factsFile is the content of statedir.FactsFile.
type factsFile struct {
	Fleet    string             `json:"fleet"`
	Saved    time.Time          `json:"saved"`
	Machines []api.MachineFacts `json:"machines"`
}

func (b *Backend) factsPath() string { return filepath.Join(b.Env.Dir.Path(), statedir.FactsFile) }

// loadFacts ignores a damaged file, because the machines and the other voters replace its content.
func (b *Backend) loadFacts() {
	var file factsFile
	data, _ := os.ReadFile(b.factsPath())
	err := durable.DecodeJSON(data, factsFormat, &file)
	isForThisFleet := err == nil && file.Fleet == b.Manager.View().FleetID()
	if !isForThisFleet || !holdsFacts(b.Manager.Status()) {
		_ = os.Remove(b.factsPath())
		return
	}

	age := max(time.Since(file.Saved), 0) // The clock may have been set back.
	b.mergeFacts(file.Machines, time.Now().Add(-age))
}

func (b *Backend) saveFacts() {
	if b.Env.Dir.Lost() != nil { // The state directory was removed or replaced.
		return
	}
	b.facts.keepOnly(b.Manager.IsMember)

	view := b.Manager.View()
	file := factsFile{Fleet: view.FleetID(), Saved: time.Now()}
	var query api.FactsQuery
	for {
		part := b.listFacts(view, query)
		file.Machines = append(file.Machines, part.Machines...)
		if part.Next == "" {
			break
		}
		query.After = part.Next
	}

	if err := durable.WriteJSON(b.factsPath(), file, 0o600); err != nil {
		b.Env.Limited.Warn("facts", "Cannot save the machines' facts. A restart loses those of offline machines",
			"error", err)
	}
}
