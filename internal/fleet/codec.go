package fleet

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"pace-node/internal/format/identity"
)

// A Member is one machine's entry in the fleet's state. Members are stored as numbered fields, in the wire format of
// Protocol Buffers. fields.go has the numbers. JSON would be slow to read, and the largest fleet (MaxMembers) would not
// fit in a snapshot of the state (MaxSnapshot).
//
// Encoded members are kept, compared and hashed as they arrived. So a member has only one valid encoding: the numbers
// rise, empty fields are left out, and every varint has its shortest form. The same holds for fields that only a later
// version knows. So all versions encode a member to the same bytes.

// typicalMemberSize is room for most encoded members, in bytes.
const typicalMemberSize = 256

// encodeShared returns the encoded fields that every machine holds.
func (m *Member) encodeShared() string {
	return string(appendFields(make([]byte, 0, typicalMemberSize), m.sharedFields(), m.Unknown.Shared))
}

// encodePrivate returns the encoded fields that one learner does not get about another, or "" if all are empty.
func (m *Member) encodePrivate() string {
	return string(appendFields(make([]byte, 0, typicalMemberSize), m.privateFields(), m.Unknown.Private))
}

// appendFields encodes the fields that are not empty.
// unknown has the encoded fields that only a later version knows. They are merged in by their numbers.
func appendFields(data []byte, fields []field, unknown string) []byte {
	rest := decoder{data: unknown}
	for _, f := range fields {
		for rest.more() && rest.nextNumber() < f.number {
			data = append(data, rest.field().encoded...)
		}
		data = appendField(data, f)
	}
	return append(data, rest.data...)
}

func appendField(data []byte, f field) []byte {
	var varint uint64
	var text string
	switch value := f.value.(type) {
	case *int:
		varint = uint64(*value)
	case *int64:
		varint = uint64(*value)
	case *uint64:
		varint = *value
	case *bool:
		varint = protowire.EncodeBool(*value)
	case *string:
		text = *value
	case *identity.PublicKey:
		text = string(value[:])
	case *map[string]string:
		text = string(appendLabels(nil, *value))
	case *[]ProvisionResult:
		text = string(encodeOutcomes(*value))
	case *Change:
		if *value != (Change{}) {
			text = encodePart(Part{Change: *value})
		}
	case *[]Change:
		for _, c := range *value {
			text += encodePart(Part{Change: c})
		}
	case *[]Part:
		for _, part := range *value {
			text += encodePart(part)
		}
	case *Details:
		text = string(value.Encode())
	default:
		panic("fleet: a field has a type that cannot be encoded")
	}

	switch {
	case varint != 0:
		return protowire.AppendVarint(protowire.AppendTag(data, f.number, protowire.VarintType), varint)
	case text != "":
		return protowire.AppendString(protowire.AppendTag(data, f.number, protowire.BytesType), text)
	}
	return data
}

// appendLabels encodes each key and its value, sorted by key.
func appendLabels(data []byte, labels map[string]string) []byte {
	for _, key := range sortedKeys(labels) {
		data = protowire.AppendString(protowire.AppendString(data, key), labels[key])
	}
	return data
}

// sortedKeys allocates nothing for an empty map, which is what most members have.
func sortedKeys(m map[string]string) []string {
	if len(m) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(m))
}

// encodeOutcomes encodes the results of the recent tries to provision a machine. Each result starts with its length.
func encodeOutcomes(outcomes []ProvisionResult) (data []byte) {
	var one []byte
	for i := range outcomes {
		one = appendFields(one[:0], outcomes[i].fields(), "")
		data = protowire.AppendBytes(data, one)
	}
	return data
}

// A Part is one change that an attempt carries, such as a push or a secret. Its field Stops is a Scope, which says
// which machines do not get the change if the attempt fails. An encoded Part starts with a varint that packs three
// values. From the high bits to the low ones, these are Number, two bits for Stops, and three bits for Kind.
const (
	kindBits  = 3
	scopeBits = 2
)

// hasTexts reports whether changes of this kind have a name and a value.
func hasTexts(k ChangeKind) bool { return k == OfLabel || k == OfUpgrade || k == OfApply }

// encodePart uses no field numbers, because each member may hold hundreds of parts.
func encodePart(part Part) string {
	numberAndScope := part.Number<<scopeBits | uint64(part.Stops)
	data := protowire.AppendVarint(nil, numberAndScope<<kindBits|uint64(part.Kind))
	if hasTexts(part.Kind) {
		data = protowire.AppendString(protowire.AppendString(data, part.Name), part.Value)
	}
	return string(data)
}

func decodeParts(data string) (parts []Part, ok bool) {
	d := decoder{data: data}
	for d.more() {
		if len(parts) >= maxChanges {
			return parts, false
		}
		head := d.varint()
		part := Part{Stops: Scope((head >> kindBits) % (1 << scopeBits))}
		part.Kind = ChangeKind(head % (1 << kindBits))
		part.Number = head >> (kindBits + scopeBits)
		if hasTexts(part.Kind) {
			part.Name = d.text()
			part.Value = d.text()
		}
		d.require(part.check() == nil)
		parts = append(parts, part)
	}
	return parts, !d.failed
}

// decodeFields sets the fields that data has. It returns the other fields of data, still encoded.
// Those come from a later version. Data with more than maxUnknownBytes of them is invalid.
// Decoded texts share data's memory.
func decodeFields(data string, fields []field) (unknown string, ok bool) {
	d := decoder{data: data}
	for d.more() {
		found := d.field()
		for len(fields) > 0 && fields[0].number < found.number {
			fields = fields[1:]
		}

		isKnown := len(fields) > 0 && fields[0].number == found.number
		switch {
		case isKnown:
			d.require(found.decodeTo(fields[0].value))
		case len(unknown)+len(found.encoded) > maxUnknownBytes:
			return unknown, false
		default:
			unknown += found.encoded
		}
	}
	return unknown, !d.failed
}

// rawField is one field as it arrived. It has either a varint or a text.
type rawField struct {
	number  protowire.Number
	kind    protowire.Type
	varint  uint64
	text    string
	encoded string // the whole field, with its number
}

// decodeTo stores f's value, and reports whether it has the right type and is valid for that type.
func (f *rawField) decodeTo(target any) (ok bool) {
	switch target := target.(type) {
	case *int:
		*target = int(f.varint)
		return f.kind == protowire.VarintType
	case *int64:
		*target = int64(f.varint)
		return f.kind == protowire.VarintType
	case *uint64:
		*target = f.varint
		return f.kind == protowire.VarintType
	case *bool: // False is never encoded, because empty fields are left out.
		*target = true
		return f.varint == 1
	case *string:
		*target = f.text
		ok = true
	case *identity.PublicKey:
		copy(target[:], f.text)
		ok = len(f.text) == len(target)
	case *map[string]string:
		*target, ok = decodeLabels(f.text)
	case *[]ProvisionResult:
		*target, ok = decodeOutcomes(f.text)
	case *Change: // A Change is stored as a Part without Stops. IsCanary reports whether Stops is set.
		parts, valid := decodeParts(f.text)
		ok = valid && len(parts) == 1 && !parts[0].IsCanary()
		if ok {
			*target = parts[0].Change
		}
	case *[]Change:
		parts, valid := decodeParts(f.text)
		*target = ChangesOf(parts)
		ok = valid && !slices.ContainsFunc(parts, Part.IsCanary)
	case *[]Part:
		*target, ok = decodeParts(f.text)
	case *Details:
		*target, ok = decodeDetails(f.text)
	}
	return ok && f.kind == protowire.BytesType
}

// decodeLabels requires rising keys, so that none is empty or repeated.
func decodeLabels(data string) (labels map[string]string, ok bool) {
	labels = map[string]string{}
	previous := ""
	d := decoder{data: data}
	for d.more() {
		if len(labels) >= maxLabels {
			return labels, false
		}
		key := d.text()
		labels[key] = d.text()
		d.require(key > previous)
		previous = key
	}
	return labels, !d.failed
}

// decodeOutcomes refuses unknown fields, unlike the decoding of a member. Each update replaces all of a member's
// outcomes, so unknown fields would be lost. A new field therefore needs a new Format, the version of the state.
func decodeOutcomes(data string) (outcomes []ProvisionResult, ok bool) {
	d := decoder{data: data}
	for d.more() {
		if len(outcomes) >= MaxOutcomes {
			return outcomes, false
		}
		outcomes = append(outcomes, ProvisionResult{})
		unknown, valid := decodeFields(d.text(), outcomes[len(outcomes)-1].fields())
		d.require(valid && unknown == "")
	}
	return outcomes, !d.failed
}

// decoder reads varints, texts and fields. It allocates nothing. After a failure, every read returns a zero value.
type decoder struct {
	data     string
	previous protowire.Number // of the last field
	failed   bool
}

func (d *decoder) more() bool { return len(d.data) > 0 }

// fail marks the data as invalid, and skips the rest of it.
func (d *decoder) fail() {
	d.failed = true
	d.data = ""
}

// require fails the decoder unless ok is true.
func (d *decoder) require(ok bool) {
	if !ok {
		d.fail()
	}
}

// varint reads a varint, which must have its shortest form.
func (d *decoder) varint() uint64 {
	n, size := protowire.ConsumeVarint([]byte(d.data))
	if size != protowire.SizeVarint(n) { // After an error, size is negative.
		d.fail()
		return 0
	}
	d.data = d.data[size:]
	return n
}

// text reads a length, and then that many bytes.
func (d *decoder) text() string {
	size := d.varint()
	if size > uint64(len(d.data)) {
		d.fail()
		return ""
	}
	text := d.data[:size]
	d.data = d.data[size:]
	return text
}

// field reads the next field. It must be a varint or a text that is not empty, and have a higher number than the last.
func (d *decoder) field() (f rawField) {
	start := d.data
	f.number, f.kind = protowire.DecodeTag(d.varint())
	switch f.kind {
	case protowire.VarintType:
		f.varint = d.varint()
	case protowire.BytesType:
		f.text = d.text()
	default: // It has no value, so it is refused below.
	}

	d.require(f.number > d.previous && (f.varint != 0 || f.text != ""))
	d.previous = f.number
	f.encoded = start[:len(start)-len(d.data)]
	return f
}

// nextNumber returns the number of the next field, without reading that field.
func (d *decoder) nextNumber() protowire.Number {
	number, _, _ := protowire.ConsumeTag([]byte(d.data))
	return number
}

// textField reads the next field as a text, if that field has this number. Otherwise it reads nothing, and returns "".
// It skips the checks of the method field, so the data must be known to be valid.
func (d *decoder) textField(number protowire.Number) string {
	if d.nextNumber() != number {
		return ""
	}
	d.varint() // Skip the field's tag.
	return d.text()
}
