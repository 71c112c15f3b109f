package session

import (
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/display"
	"pace-node/internal/util/slicesx"
)

// CheckSpelling refuses a selector that will be signed or stored, if a machine has one of its labels in an untidy
// spelling, such as "role=db " for role=db. Such a selector is compared exactly, so it would silently miss the machine.
func (s *Session) CheckSpelling(words []string) error {
	isLabel := func(word string) bool { return selector.KindOf(word) == selector.Label }
	if !slices.ContainsFunc(words, isLabel) {
		return nil
	}
	isMissed := func(label string) bool {
		tidy := selector.Tidy(label)
		return tidy != label && slices.Contains(words, tidy)
	}

	// Most fleets have so few labels that one short answer shows them all.
	short, err := s.List(api.MachineQuery{First: 1, Labels: true})
	if err != nil || len(short.Labels) < api.MaxListedLabels && !slices.ContainsFunc(short.Labels, isMissed) {
		return err
	}
	everybody, err := s.List(api.MachineQuery{})
	if err != nil {
		return err
	}

	for _, first := range everybody.Members {
		for _, label := range slicesx.Filter(fleet.LabelWords(first.Labels), isMissed) {
			missed := slicesx.Filter(everybody.Members, func(m Member) bool { return Selects([]string{label}, m) })
			command := strings.Join(slicesx.Map(missed, ArgOf), " ") + " " + display.Argument(selector.Tidy(label))
			return ui.UsageError("To correct the label, run: pacectl label "+command,
				"%s would not select %s, whose label is spelled %+q", selector.Tidy(label),
				ui.List(slicesx.Map(missed, func(m Member) string { return m.Name })), label)
		}
	}
	return nil
}
