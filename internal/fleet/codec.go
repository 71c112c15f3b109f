package fleet

import (
	"cmp"
	"errors"
	"fmt"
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

func decodeParts(data string) (parts []Part, err error) {
	d := decoder{data: data}
	for d.more() {
		if len(parts) >= maxChanges {
			return nil, fmt.Errorf("there are more than %d changes", maxChanges)
		}
		head := d.varint()
		part := Part{Stops: Scope((head >> kindBits) % (1 << scopeBits))}
		part.Kind = ChangeKind(head % (1 << kindBits))
		part.Number = head >> (kindBits + scopeBits)
		if hasTexts(part.Kind) {
			part.Name = d.text()
			part.Value = d.text()
		}
		if r := part.check(); r != nil {
			d.fail(errors.New(r.text))
		}
		parts = append(parts, part)
	}
	return parts, d.err
}

// decodeChanges decodes changes, which are stored as parts without Stops.
func decodeChanges(data string) ([]Change, error) {
	parts, err := decodeParts(data)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(parts, Part.IsCanary) { // IsCanary reports whether Stops is set.
		return nil, errors.New("a change must have no scope here")
	}
	return ChangesOf(parts), nil
}

// decodeFields sets the fields that data has. It returns the other fields of data, still encoded.
// Those come from a later version. Data with more than maxUnknownBytes of them is invalid.
// Decoded texts share data's memory.
func decodeFields(data string, fields []field) (unknown string, err error) {
	d := decoder{data: data}
	for d.more() {
		found := d.field()
		if d.err != nil {
			return "", d.err
		}
		for len(fields) > 0 && fields[0].number < found.number {
			fields = fields[1:]
		}

		isKnown := len(fields) > 0 && fields[0].number == found.number
		switch {
		case isKnown:
			if err := found.decodeTo(fields[0].value); err != nil {
				return "", fmt.Errorf("field %d: %w", found.number, err)
			}
		case len(unknown)+len(found.encoded) > maxUnknownBytes:
			return "", fmt.Errorf("the unknown fields have more than %d bytes", maxUnknownBytes)
		default:
			unknown += found.encoded
		}
	}
	return unknown, nil
}

// rawField is one field as it arrived. It has either a varint or a text.
type rawField struct {
	number  protowire.Number
	kind    protowire.Type
	varint  uint64
	text    string
	encoded string // the whole field, with its number
}

var errWrongType = errors.New("the value has the wrong type")

// decodeTo stores f's value. It fails if the value has another type than target, or is invalid for that type.
func (f *rawField) decodeTo(target any) error {
	if f.kind == protowire.VarintType {
		return decodeVarintTo(target, f.varint)
	}
	return decodeTextTo(target, f.text)
}

func decodeVarintTo(target any, varint uint64) error {
	switch target := target.(type) {
	case *int:
		*target = int(varint)
	case *int64:
		*target = int64(varint)
	case *uint64:
		*target = varint
	case *bool:
		if varint != 1 { // False is never encoded, because empty fields are left out.
			return errors.New("a boolean must be 1")
		}
		*target = true
	default:
		return errWrongType
	}
	return nil
}

func decodeTextTo(target any, text string) (err error) {
	switch target := target.(type) {
	case *string:
		*target = text
	case *identity.PublicKey:
		if len(text) != len(target) {
			return fmt.Errorf("a key has %d bytes instead of %d", len(text), len(target))
		}
		copy(target[:], text)
	case *map[string]string:
		*target, err = decodeLabels(text)
	case *[]ProvisionResult:
		*target, err = decodeOutcomes(text)
	case *Change:
		changes, err := decodeChanges(text)
		if err != nil {
			return err
		}
		if len(changes) != 1 {
			return fmt.Errorf("there are %d changes instead of one", len(changes))
		}
		*target = changes[0]
	case *[]Change:
		*target, err = decodeChanges(text)
	case *[]Part:
		*target, err = decodeParts(text)
	case *Details:
		*target, err = decodeDetails(text)
	default:
		return errWrongType
	}
	return err
}

// decodeLabels requires rising keys, so that none is empty or repeated.
func decodeLabels(data string) (labels map[string]string, err error) {
	labels = map[string]string{}
	previous := ""
	d := decoder{data: data}
	for d.more() {
		if len(labels) >= maxLabels {
			return nil, fmt.Errorf("there are more than %d labels", maxLabels)
		}
		key := d.text()
		labels[key] = d.text()
		d.require(key > previous, "a label's key is empty, repeated or out of order")
		previous = key
	}
	return labels, d.err
}

// decodeOutcomes refuses unknown fields, unlike the decoding of a member. Each update replaces all of a member's
// outcomes, so unknown fields would be lost. A new field therefore needs a new Format, the version of the state.
func decodeOutcomes(data string) (outcomes []ProvisionResult, err error) {
	d := decoder{data: data}
	for d.more() {
		if len(outcomes) >= MaxOutcomes {
			return nil, fmt.Errorf("there are more than %d outcomes", MaxOutcomes)
		}
		outcomes = append(outcomes, ProvisionResult{})
		unknown, err := decodeFields(d.text(), outcomes[len(outcomes)-1].fields())
		if err != nil {
			return nil, fmt.Errorf("outcome %d: %w", len(outcomes), err)
		}
		d.require(unknown == "", "an outcome has an unknown field")
	}
	return outcomes, d.err
}

// decoder reads varints, texts and fields. It allocates nothing for valid data.
// After a failure, every read returns a zero value.
type decoder struct {
	data     string
	previous protowire.Number // of the last field
	err      error            // the first failure
}

func (d *decoder) more() bool { return len(d.data) > 0 }

// fail marks the data as invalid, and skips the rest of it.
func (d *decoder) fail(err error) {
	d.err = cmp.Or(d.err, err)
	d.data = ""
}

// require fails the decoder with the given problem, unless ok is true.
func (d *decoder) require(ok bool, problem string) {
	if !ok {
		d.fail(errors.New(problem))
	}
}

// varint reads a varint, which must have its shortest form.
func (d *decoder) varint() uint64 {
	n, size := protowire.ConsumeVarint([]byte(d.data))
	if size != protowire.SizeVarint(n) { // After an error, size is negative.
		d.fail(errors.New("a number is truncated, or not in its shortest form"))
		return 0
	}
	d.data = d.data[size:]
	return n
}

// text reads a length, and then that many bytes.
func (d *decoder) text() string {
	size := d.varint()
	if size > uint64(len(d.data)) {
		d.fail(errors.New("a text is truncated"))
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

	d.require(f.number > d.previous, "a field is repeated or out of order")
	d.require(f.varint != 0 || f.text != "", "a field is empty, or has an unknown type")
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
