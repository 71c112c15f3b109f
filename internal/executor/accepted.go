package executor

import (
	"cmp"
	"maps"
	"slices"

	"pace-node/internal/format/messages"
)

// acceptedState reads the saved state and labels. It leaves out what another fleet has signed.
func (a *applier) acceptedState(fleet string) (messages.AcceptedState, error) {
	s, err := a.store.current()
	if err != nil {
		return messages.AcceptedState{}, err
	}
	labels, err := a.home.ReadLabels()
	if err != nil {
		return messages.AcceptedState{}, err
	}

	held := messages.AcceptedState{Secrets: map[string]int64{}, Labels: map[string]messages.AcceptedLabel{}}
	if s.Status.Fleet == fleet {
		held.Push = s.Status.Push
		held.Serial = s.Status.Serial
	}
	if bundle := cmp.Or(s.Trying, s.LastGood); bundle != nil && bundle.Fleet == fleet {
		held.HasBundle = true
		for name, secret := range bundle.Secrets {
			held.Secrets[name] = secret.Serial
		}
	}

	// A damaged file must not hide the rest of the answer. "pacectl trust --fleet" reports it.
	held.NewestSecrets, _ = s.Secrets.Newest(a.verifier, fleet)
	if following, err := a.home.Following(); err == nil && following.Fleet == fleet {
		held.RemovedSigners = slices.Sorted(maps.Keys(following.Removed))
	}

	if labels.Fleet != "" && labels.Fleet != fleet {
		return held, nil
	}
	for key, value := range labels.Invited {
		held.Labels[key] = messages.AcceptedLabel{Value: value}
	}
	for key, value := range labels.Signed { // A signed label replaces the invite's label.
		label := messages.AcceptedLabel{Value: value}
		serialBySigner := labels.Serials[key] // the last serial that each signing key has used for this label
		for _, serial := range serialBySigner {
			label.Serial = max(label.Serial, serial)
		}
		held.Labels[key] = label
	}
	return held, nil
}
