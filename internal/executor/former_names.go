package executor

// A push from before a rename lists a machine under its former name. After a rollback to that push, the machine would
// get only the shared values, or those of another machine. So it remembers its names, and refuses such a rollback.

import "slices"

// maxFormerNames limits unpacked.FormerNames. Beyond it, the oldest is forgotten.
const maxFormerNames = 16

// formerName is a name with which the machine has applied a bundle of its fleet.
type formerName struct {
	Name  string `json:"name"`
	Until int    `json:"until"` // the number of the first push that it has applied with its next name
}

// formerNames returns unpacked.FormerNames for a new attempt.
func (s *state) formerNames(request Request) []formerName {
	good := s.lastGoodOf(request.Fleet)
	if good.Name == "" || good.Name == request.Name {
		return good.FormerNames
	}
	names := slices.Concat(good.FormerNames, []formerName{{Name: good.Name, Until: request.Push}})
	return names[max(len(names)-maxFormerNames, 0):]
}

// restoredName returns the machine's name at the time of the push that the attempt restores.
// It is "" unless the attempt is a rollback that has not succeeded yet, and the machine has been renamed since.
// original is Request.Original. It is not signed, so it counts only if it is older than the signed number.
func (s *state) restoredName(original int) string {
	b := s.Trying
	if b.Origin.Restores == 0 || b.Serial == s.lastGoodOf(b.Fleet).Serial {
		return ""
	}

	restored := b.Origin.Restores
	if original > 0 {
		restored = min(restored, original)
	}
	for _, former := range b.FormerNames {
		if restored < former.Until {
			return former.Name
		}
	}
	return ""
}
