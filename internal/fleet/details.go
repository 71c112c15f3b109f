package fleet

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"pace-node/internal/format/wire"
)

// Details are texts that a machine announces about itself, for information only. The code that applies commands to
// the fleet's state must not read them. An older version does not know every detail, and would reach another state.
//
// Details stay encoded in a machine's announcement, and in the Command that stores it. So a later version can add a
// detail without raising Format, the version of the state's rules. A leader that does not know the detail still
// commits it, and every machine stores the same bytes.
type Details struct {
	TestDetails        // empty except in tests; there is no real detail yet
	Unknown     string // the encoded details that only a later version knows
}

// OwnDetails returns the details that this machine announces.
func OwnDetails() Details { return Details{TestDetails: ownTestDetails} }

// Encode returns the value for wire.Announce.Details.
func (d Details) Encode() []byte {
	if d == (Details{}) {
		return nil
	}
	return appendFields(nil, d.fields(), d.Unknown)
}

// decodeDetails is the inverse of Encode. Every version must agree on which input is valid, because all machines must
// refuse the same commands. So the loop validates all details alike, whether this version knows them or not.
func decodeDetails(encoded string) (details Details, err error) {
	if encoded == "" {
		return Details{}, nil
	}
	if len(encoded) > maxDetailsBytes {
		return Details{}, fmt.Errorf("the details have more than %d bytes", maxDetailsBytes)
	}

	for d := (decoder{data: encoded}); d.more(); {
		detail := d.field()
		if d.err != nil {
			return Details{}, d.err
		}
		if detail.kind != protowire.BytesType || !wire.ValidText(detail.text) {
			return Details{}, fmt.Errorf("detail %d is not valid text", detail.number)
		}
	}
	details.Unknown, err = decodeFields(encoded, details.fields())
	return details, err
}
