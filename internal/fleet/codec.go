package fleet

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/identity"
)

// Snapshots hold members in a binary form. JSON would be slow to read, and MaxMembers would not fit in MaxSnapshot.
// The functions below list the fields once, for both encoding and decoding.

// sharedFields returns pointers to the fields that every machine holds.
func (m *Member) sharedFields() []any {
	return []any{&m.ID, &m.Key, &m.Name, &m.Claimed, (*string)(&m.Role), &m.Platform, &m.Version, &m.Format,
		&m.Endpoints.Fleet, &m.Endpoints.Raft, &m.ApprovedAt, &m.ApprovedBy, &m.Auto, &m.Voluntary,
		&m.Assigned, &m.Relabeled}
}

// privateFields returns pointers to the fields that learners do not hold of each other.
func (m *Member) privateFields() []any {
	return slices.Concat(m.Provision.fields(), m.Deployment.fields(), []any{&m.Awaited})
}

func (p *Provision) fields() []any {
	return []any{&p.Stage, &p.LastError, &p.ErrorKind, &p.Attempts, &p.Due, &p.LastSuccess, &p.FirstSeen,
		&p.BootID, &p.ConfigDigest, &p.Exempt, &p.FoundBy, &p.Asked, &p.Outcomes, &p.Inputs.Labels, &p.Inputs.Secrets}
}

func (d *Deployment) fields() []any {
	return []any{&d.Serial, &d.Proves, &d.Unhealthy, &d.Unable,
		&d.Turn, &d.Tried.Serial, &d.Tried.Digest, &d.Tried.Size, &d.Group, &d.Canary, &d.Late,
		(*int)(&d.State), &d.Error, &d.Rebooted, &d.Seconds, &d.Failures,
		&d.Again, &d.Upgrade, &d.Held, &d.Secrets}
}

// typicalMemberSize is room for most encoded members, in bytes.
const typicalMemberSize = 256

// noPrivateFields is the encoding of empty private fields. Each empty field is one zero.
var noPrivateFields = strings.Repeat("\x00", len(new(Member).privateFields()))

func (m *Member) encodePrivate() string {
	private := encoder{make([]byte, 0, typicalMemberSize)}
	private.write(m.privateFields()...)
	return string(private.data)
}

// sortedKeys allocates nothing for an empty map, which is what most members have.
func sortedKeys(m map[string]string) []string {
	if len(m) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(m))
}

type encoder struct{ data []byte }

func (e *encoder) number(n uint64) { e.data = binary.AppendUvarint(e.data, n) }

func (e *encoder) text(s string) {
	e.number(uint64(len(s)))
	e.data = append(e.data, s...)
}

func (e *encoder) write(fields ...any) {
	for _, field := range fields {
		switch f := field.(type) {
		case *string:
			e.text(*f)
		case *int:
			e.number(uint64(*f))
		case *int64:
			e.number(uint64(*f))
		case *uint64:
			e.number(*f)
		case *bool:
			if *f {
				e.number(1)
			} else {
				e.number(0)
			}
		case *identity.PublicKey:
			e.data = append(e.data, f[:]...)
		case *map[string]string:
			e.number(uint64(len(*f)))
			for _, key := range sortedKeys(*f) {
				e.text(key)
				e.text((*f)[key])
			}
		case *[]Outcome:
			e.number(uint64(len(*f)))
			for _, o := range *f {
				e.write(&o.At, &o.Stage, &o.Result, &o.Error)
			}
		}
	}
}

// decoder reads what encoder wrote. It checks every length before it allocates. Decoded texts share data's memory.
//
// It refuses any other encoding of the same values, because records are kept, compared and hashed as they arrived.
type decoder struct {
	data   string
	failed bool
}

func (d *decoder) take(n int) string {
	if n < 0 || n > len(d.data) {
		d.failed = true
		return ""
	}
	taken := d.data[:n]
	d.data = d.data[n:]
	return taken
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint([]byte(d.data[:min(len(d.data), binary.MaxVarintLen64)]))
	padded := size > 1 && d.data[size-1] == 0
	d.failed = d.failed || size <= 0 || padded
	d.take(size)
	return n
}

func (d *decoder) atMost(limit uint64) int {
	n := d.number()
	if n > limit {
		d.failed = true
		return 0
	}
	return int(n)
}

func (d *decoder) text() string { return d.take(d.atMost(MaxCommand)) }

// labels returns nil if there are none. The keys must be in rising order, so none is empty or repeated.
func (d *decoder) labels() (labels map[string]string) {
	previous := ""
	for range d.atMost(maxLabels) {
		if labels == nil {
			labels = map[string]string{}
		}
		key := d.text()
		labels[key] = d.text()
		d.failed = d.failed || key <= previous
		previous = key
	}
	return labels
}

// read decodes the fields, and returns the data that they took.
func (d *decoder) read(fields ...any) (encoded string) {
	start := d.data
	for _, field := range fields {
		switch f := field.(type) {
		case *string:
			*f = d.text()
		case *int:
			*f = int(d.number())
		case *int64:
			*f = int64(d.number())
		case *uint64:
			*f = d.number()
		case *bool:
			*f = d.atMost(1) == 1
		case *identity.PublicKey:
			copy(f[:], d.take(len(f)))
		case *map[string]string:
			*f = d.labels()
		case *[]Outcome:
			for range d.atMost(MaxOutcomes) {
				var o Outcome
				d.read(&o.At, &o.Stage, &o.Result, &o.Error)
				*f = append(*f, o)
			}
		}
	}
	return start[:len(start)-len(d.data)]
}
