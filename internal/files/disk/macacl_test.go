//go:build unix

package disk

import (
	"encoding/binary"
	"errors"
	"math"
	"testing"
)

func TestMacACLThatAllowsAnythingIsRefused(t *testing.T) {
	const allows, denies, inherited, readData, magic = 1, 2, 0x10, 2, 0x012cc16d
	answer := func(count uint32, kinds ...uint32) []byte {
		size := uint32(44 + 24*len(kinds))
		words := []uint32{12 + size, 8, size, magic, 0, 0, 0, 0, 0, 0, 0, 0, count, 0}
		for _, kind := range kinds {
			words = append(words, 1, 1, 1, 1, kind|inherited, readData)
		}
		encoded, _ := binary.Append(nil, binary.NativeEndian, words)
		return encoded
	}

	for name, test := range map[string]struct {
		answer []byte
		want   error
	}{
		"no ACLs on the volume": {nil, nil},
		"no ACL on the file":    {make([]byte, 12), nil},
		"marked as no ACL":      {answer(math.MaxUint32), nil},
		"no entry":              {answer(0), nil},
		"denies":                {answer(1, denies), nil},
		"allows":                {answer(1, allows), errInheritsACL},
		"allows later":          {answer(2, denies, allows), errInheritsACL},
		"lacks an entry":        {answer(2, denies), errMalformedACL},
		"cut short":             {answer(1, allows)[:60], errMalformedACL},
	} {
		if err := checkMacACL(test.answer); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}
