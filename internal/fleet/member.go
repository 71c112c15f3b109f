package fleet

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"pace-node/internal/identity"
	"pace-node/internal/wire"
)

// Role is what a member should be. The leader makes raft's configuration match it: see Reconcile.
type Role string

// Roles.
const (
	RoleVoter        Role = "voter"
	RoleLearner      Role = "learner"
	RoleVoterPending Role = "voter-pending" // is being promoted
	RoleLeaving      Role = "leaving"       // is being demoted, and will then be removed
)

// Roles lists every role, in display order.
var Roles = []Role{RoleVoter, RoleLearner, RoleVoterPending, RoleLeaving}

// Member is one machine of the fleet. Its maps and slices are read-only. List a new field in codec.go too.
type Member struct {
	ID         string
	Key        identity.PublicKey
	Name       string
	Labels     map[string]string // those that count: Claimed, and Assigned over it; computed, and not stored
	Claimed    map[string]string // by the machine itself
	Assigned   map[string]string // by an operator
	Relabeled  uint64            // the revision at which an operator last changed Assigned
	Role       Role
	Platform   string // GOOS/GOARCH
	Version    string
	Format     int // the newest format that it reads; 0 means 1
	Endpoints  wire.Endpoints
	ApprovedAt int64  // Unix seconds
	ApprovedBy string // the key that approved it
	Auto       bool   // it was auto-approved
	Arrived    bool   // it has announced itself since the approval
	Voluntary  bool   // it leaves at its own request, so its key will not be revoked

	Provision  Provision  // held by voters and by the member itself
	Deployment Deployment // held by voters
}

// reads returns the newest format that m reads. All formats newer than ours count as the next one.
func (m *Member) reads() int { return min(max(m.Format, 1), Format+1) }

// record is an immutable member, with the hash of its shared fields.
type record struct {
	Member
	sharedHash [sha256.Size]byte
}

func newRecord(m Member) *record {
	r := &record{Member: m}
	r.Labels = MergeLabels(r.Claimed, r.Assigned)
	shared := encoder{make([]byte, 0, 256)}
	shared.write(r.sharedFields()...)
	r.sharedHash = sha256.Sum256(shared.data)
	return r
}

// alias leads from a member's key or name to its id. Those rarely change, so most changes touch only one index.
type alias struct {
	key      identity.PublicKey
	name, id string
}

func (r *record) alias() *alias { return &alias{key: r.Key, name: r.Name, id: r.ID} }

// memberTable indexes the members, so that changes and lookups stay fast in a large fleet.
type memberTable struct {
	byID        sortedList[record]
	byKey       sortedList[alias]
	byName      sortedList[alias]  // then by id
	nonLearners sortedList[record] // by id
	readers     [Format + 2]int    // how many members have each value of reads
}

func atID(id string) locator[record] {
	return func(r *record) int { return strings.Compare(r.ID, id) }
}

func atKey(key identity.PublicKey) locator[alias] {
	return func(a *alias) int { return bytes.Compare(a.key[:], key[:]) }
}

func atName(name, id string) locator[alias] {
	return func(a *alias) int {
		if order := strings.Compare(a.name, name); order != 0 {
			return order
		}
		return strings.Compare(a.id, id)
	}
}

// newMemberTable indexes records, which must be sorted by id.
func newMemberTable(records []*record) (memberTable, error) {
	table := memberTable{byID: newSortedList(records)}
	aliases := make([]*alias, len(records))
	for i, r := range records {
		if i > 0 && records[i-1].ID >= r.ID {
			return table, errors.New("the members are not sorted")
		}
		table.count(r)
		aliases[i] = r.alias()
	}

	slices.SortFunc(aliases, func(a, b *alias) int { return atName(b.name, b.id)(a) })
	table.byName = newSortedList(aliases)

	slices.SortFunc(aliases, func(a, b *alias) int { return atKey(b.key)(a) })
	table.byKey = newSortedList(slices.CompactFunc(aliases, func(a, b *alias) bool { return a.key == b.key }))
	if table.byKey.size != table.byID.size {
		return table, errors.New("two members have the same key")
	}
	return table, nil
}

func (t *memberTable) get(id string) *record { return t.byID.get(atID(id)) }

// resolve returns the member that a stands for, or nil if a is nil.
func (t *memberTable) resolve(a *alias) *record {
	if a == nil {
		return nil
	}
	return t.get(a.id)
}

func (t *memberTable) put(r *record) {
	old := t.get(r.ID)
	sameAlias := old != nil && old.Key == r.Key && old.Name == r.Name
	if sameAlias {
		t.uncount(old)
	} else if old != nil {
		t.delete(old)
	}

	t.byID.put(atID(r.ID), r)
	t.count(r)
	if !sameAlias {
		a := r.alias()
		t.byKey.put(atKey(r.Key), a)
		t.byName.put(atName(r.Name, r.ID), a)
	}
}

func (t *memberTable) delete(r *record) {
	t.byID.delete(atID(r.ID))
	t.byKey.delete(atKey(r.Key))
	t.byName.delete(atName(r.Name, r.ID))
	t.uncount(r)
}

// count notes r's format and role.
func (t *memberTable) count(r *record) {
	t.readers[r.reads()]++
	if r.Role != RoleLearner {
		t.nonLearners.put(atID(r.ID), r)
	}
}

func (t *memberTable) uncount(r *record) {
	t.readers[r.reads()]--
	t.nonLearners.delete(atID(r.ID))
}
