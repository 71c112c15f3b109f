package wire

import "strconv"

// ControlOp is an operation on the waiting list.
type ControlOp uint8

// The operations, with the function that reads each one's argument.
const (
	ControlList      ControlOp = 3
	ControlReject    ControlOp = 5 // ControlTarget
	ControlWindow    ControlOp = 6 // WindowSeconds
	ControlWindowOff ControlOp = 7
	ControlClear     ControlOp = 8
	ControlApprove   ControlOp = 9 // ControlMember
)

// EnrollControl is the request of the verb of that name.
type EnrollControl struct {
	Op       ControlOp
	Argument []byte
}

// Append encodes the request.
func (c *EnrollControl) Append(dst []byte) []byte { return appendFields(dst, uint8(c.Op), c.Argument) }

// DecodeEnrollControl is the inverse of Append. It also validates the argument.
func DecodeEnrollControl(b []byte) (EnrollControl, error) {
	r := &reader{rest: b}
	c := EnrollControl{Op: ControlOp(r.u8()), Argument: r.bytes(MaxID + keySize)}
	ok := false
	switch c.Op {
	case ControlList, ControlWindowOff, ControlClear:
		ok = len(c.Argument) == 0
	case ControlWindow:
		_, ok = WindowSeconds(c.Argument)
	case ControlApprove:
		_, _, ok = ControlMember(c.Argument)
	case ControlReject:
		_, _, _, ok = ControlTarget(c.Argument)
	}
	r.require(ok)
	return finish(r, c)
}

// AppendControlMember appends an id and then a key.
func AppendControlMember(dst []byte, id string, key [32]byte) []byte {
	return append(append(dst, id...), key[:]...)
}

// ControlMember is the inverse of AppendControlMember.
// It refuses a key that consists of id characters, because that is the end of a long id.
func ControlMember(argument []byte) (id string, key [32]byte, ok bool) {
	split := len(argument) - keySize
	if split < 1 || !ValidID(string(argument[:split])) || ValidID(string(argument[split:])) {
		return "", key, false
	}
	return string(argument[:split]), [32]byte(argument[split:]), true
}

// ControlTarget is like ControlMember, but the key is optional.
func ControlTarget(argument []byte) (id string, key [32]byte, hasKey, ok bool) {
	if id = string(argument); ValidID(id) {
		return id, key, false, true
	}
	id, key, ok = ControlMember(argument)
	return id, key, ok, ok
}

// WindowSeconds reads the duration of auto-approve, which has up to ten digits. The leader checks its range.
func WindowSeconds(argument []byte) (seconds uint64, ok bool) {
	seconds, err := strconv.ParseUint(string(argument), 10, 64)
	return seconds, err == nil && len(argument) <= 10
}
