package fleet

import (
	"encoding/binary"
	"slices"
)

// FillRevocations revokes made-up keys, until there is room for only so many more. Real removals would be slow.
func (s *State) FillRevocations(room int) {
	view := *s.view
	view.data.Revision++
	view.data.Revoked = slices.Clone(view.data.Revoked)
	for n := len(view.data.Revoked); n < maxRevoked-room; n++ {
		r := revocation{Key: anyKey, Revision: view.Revision()}
		binary.BigEndian.PutUint32(r.Key[:], uint32(n))
		view.data.Revoked = append(view.data.Revoked, r)
	}
	slices.SortFunc(view.data.Revoked, compareRevocations)
	s.view = &view
}
