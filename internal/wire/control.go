package wire

// ControlOp is an operation on the waiting list.
type ControlOp uint8

// The operations, with the fields of EnrollControl that each one uses.
const (
	ControlList    ControlOp = iota + 1
	ControlApprove           // ID and Key
	ControlReject            // ID, and Key unless it is zero
	ControlWindow            // Seconds
	ControlWindowOff
	ControlClear
)

// EnrollControl is the request of the verb of that name.
type EnrollControl struct {
	Op      ControlOp
	ID      string
	Key     [32]byte
	Seconds uint64
}

// Append encodes the request.
func (c *EnrollControl) Append(dst []byte) []byte {
	return appendFields(dst, uint8(c.Op), c.ID, c.Key, c.Seconds)
}

// DecodeEnrollControl is the inverse of Append.
func DecodeEnrollControl(b []byte) (EnrollControl, error) {
	r := &reader{rest: b}
	c := EnrollControl{Op: ControlOp(r.u8()), ID: r.text(MaxID), Key: r.bytes32(), Seconds: r.u64()}
	r.require(c.Op >= ControlList && c.Op <= ControlClear)
	r.require(ValidID(c.ID) || c.Op != ControlApprove && c.Op != ControlReject)
	return finish(r, c)
}
