package fleet

import (
	"bytes"
	"cmp"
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

// memberTable indexes the members, so that changes and lookups stay fast in a large fleet.
type memberTable struct {
	byID        sortedList[record]
	byKey       sortedList[record]
	byName      sortedList[record] // then by id
	nonLearners sortedList[record] // by id
	readers     [Format + 2]int    // how many members have each value of reads
}

func atID(id string) locator[record] {
	return func(r *record) int { return strings.Compare(r.ID, id) }
}

func atKey(key identity.PublicKey) locator[record] {
	return func(r *record) int { return bytes.Compare(r.Key[:], key[:]) }
}

func atName(m *record) locator[record] {
	return func(r *record) int { return cmp.Or(strings.Compare(r.Name, m.Name), strings.Compare(r.ID, m.ID)) }
}

// newMemberTable indexes records, which must be sorted by id. It reorders the slice.
func newMemberTable(records []*record) (memberTable, error) {
	table := memberTable{byID: newSortedList(records)}
	for i, r := range records {
		if i > 0 && records[i-1].ID >= r.ID {
			return table, errors.New("the members are not sorted")
		}
		table.count(r)
	}

	slices.SortFunc(records, func(a, b *record) int { return atName(b)(a) })
	table.byName = newSortedList(records)

	slices.SortFunc(records, func(a, b *record) int { return atKey(b.Key)(a) })
	table.byKey = newSortedList(slices.CompactFunc(records, func(a, b *record) bool { return a.Key == b.Key }))
	if table.byKey.size != table.byID.size {
		return table, errors.New("two members have the same key")
	}
	return table, nil
}

func (t *memberTable) get(id string) *record { return t.byID.get(atID(id)) }

func (t *memberTable) put(r *record) {
	if old := t.get(r.ID); old != nil && old.Key == r.Key && old.Name == r.Name {
		t.uncount(old) // r takes the same positions.
	} else if old != nil {
		t.delete(old)
	}
	t.byID.put(atID(r.ID), r)
	t.byKey.put(atKey(r.Key), r)
	t.byName.put(atName(r), r)
	t.count(r)
}

func (t *memberTable) delete(r *record) {
	t.byID.delete(atID(r.ID))
	t.byKey.delete(atKey(r.Key))
	t.byName.delete(atName(r))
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
