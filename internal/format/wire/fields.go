package wire

import (
	"encoding/binary"
	"errors"
	"unicode/utf8"
)

// A binary message is a list of fields. Each field is a big-endian u32 with its length, and then that many bytes.

var (
	// ErrMalformed means that a message does not follow its format.
	ErrMalformed = errors.New("malformed message")
	// ErrTooLarge means that a message exceeds a limit.
	ErrTooLarge = errors.New("message too large")
)

const (
	fieldHeader   = 4 // the length before each field
	keySize       = 32
	nonceSize     = 32
	signatureSize = 64
)

// AppendField appends one field: its length as a big-endian u32, and then its bytes.
func AppendField(dst, field []byte) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(field))), field...)
}

// AppendText appends a string as a field.
func AppendText(dst []byte, s string) []byte { return AppendField(dst, []byte(s)) }

// appendFields appends one field for each value. docs/reference/protocol.md writes this as F(a, b, …).
func appendFields(dst []byte, values ...any) []byte {
	for _, value := range values {
		switch v := value.(type) {
		case []byte:
			dst = AppendField(dst, v)
		case [32]byte:
			dst = AppendField(dst, v[:])
		case [64]byte:
			dst = AppendField(dst, v[:])
		case string:
			dst = AppendText(dst, v)
		case uint8: // A number is a field too, so it starts with its length: 0, 0, 0, 1 is the u32 1.
			dst = append(dst, 0, 0, 0, 1, v)
		case uint32:
			dst = binary.BigEndian.AppendUint32(append(dst, 0, 0, 0, 4), v)
		case uint64:
			dst = binary.BigEndian.AppendUint64(append(dst, 0, 0, 0, 8), v)
		default:
			panic("wire: unsupported field type")
		}
	}
	return dst
}

// optional returns the bytes of an optional field: v if it is present, and otherwise none.
func optional(v [32]byte, present bool) []byte {
	if !present {
		return nil
	}
	return v[:]
}

// reader reads fields. After the first error, every read returns a zero value. Call finish to get the error.
type reader struct {
	rest []byte
	bad  bool
}

// finish returns message, unless r has failed or has bytes left.
func finish[T any](r *reader, message T) (T, error) {
	if r.bad || len(r.rest) > 0 {
		var zero T
		return zero, ErrMalformed
	}
	return message, nil
}

// finishGrowing skips any remaining fields, and then returns message unless r has failed. Use it for a message to which
// a later version may add fields. Never use it for a signed message: the signature is verified against
// the decoded fields, so it would not cover the skipped ones.
func finishGrowing[T any](r *reader, message T) (T, error) {
	for len(r.rest) > 0 {
		r.bytes(MaxAnswer) // Skip one field. An error empties r.rest, and so ends the loop.
	}
	return finish(r, message)
}

// require fails the reader unless ok is true. It returns ok.
func (r *reader) require(ok bool) bool {
	if !ok {
		r.bad = true
		r.rest = nil
	}
	return ok
}

// bytes reads one field of at most maxSize bytes.
func (r *reader) bytes(maxSize int) []byte {
	if !r.require(len(r.rest) >= fieldHeader) {
		return nil
	}

	size := binary.BigEndian.Uint32(r.rest)
	rest := r.rest[fieldHeader:]
	if !r.require(size <= uint32(min(maxSize, len(rest)))) {
		return nil
	}

	r.rest = rest[size:]
	return rest[:size:size] // Limit the capacity, so that an append cannot overwrite the next field.
}

// zeros is what fixed returns after an error. A signature is the largest field with a fixed size.
var zeros [signatureSize]byte

// fixed reads a field of exactly size bytes. After an error, it returns that many zeros.
func (r *reader) fixed(size int) []byte {
	b := r.bytes(size)
	if !r.require(len(b) == size) {
		return zeros[:size]
	}
	return b
}

func (r *reader) u8() uint8           { return r.fixed(1)[0] }
func (r *reader) u32() uint32         { return binary.BigEndian.Uint32(r.fixed(4)) }
func (r *reader) u64() uint64         { return binary.BigEndian.Uint64(r.fixed(8)) }
func (r *reader) bytes32() [32]byte   { return [32]byte(r.fixed(32)) }
func (r *reader) signature() [64]byte { return [64]byte(r.fixed(signatureSize)) }

// optional32 reads a field that is either empty or has 32 bytes.
func (r *reader) optional32() (v [32]byte, present bool) {
	size := copy(v[:], r.bytes(32))
	r.require(size == 0 || size == 32)
	return v, size > 0
}

func (r *reader) text(maxSize int) string {
	b := r.bytes(maxSize)
	if !r.require(utf8.Valid(b)) {
		return ""
	}
	return string(b)
}

// id reads the id of a machine or a fleet: 1 to MaxID bytes of UTF-8. Unlike ValidID, it does not check the characters.
func (r *reader) id() string {
	s := r.text(MaxID)
	r.require(s != "")
	return s
}

// endpoint reads a host:port, which may be empty.
func (r *reader) endpoint() string {
	s := r.text(MaxEndpoint)
	r.require(s == "" || ValidEndpoint(s))
	return s
}

// enumName returns the name of an enum's value. names[0] is the name of the value 1.
func enumName[T ~uint8](value T, names ...string) string {
	if value == 0 || int(value) > len(names) {
		return "unknown"
	}
	return names[value-1]
}
