package cli

// This file compares the machines in pace.yaml with the fleet, for push and diff.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/bundle/render"
	"pace-node/internal/bundle/templates"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/fleet"
	"pace-node/internal/util/slicesx"
)

// compareListed notes where the list and the fleet disagree. It returns the members that have a listed name.
//
// That is only a note, because people list a machine before they add it. It suggests no label command:
// a hacked machine could take a listed name, and would then get the secrets of that name's labels.
func compareListed(s *session.Session, packed *pack.Packed) (listedMembers []member, err error) {
	if packed.List == nil || len(packed.List.Machines) == 0 {
		return nil, nil
	}
	everybody, err := s.List(api.MachineQuery{})
	if err != nil {
		return nil, err
	}

	var unlisted, differences []string
	owners := map[string]int{} // how many members have each listed name
	for _, m := range everybody.Members {
		listed, isListed := packed.List.Find(m.Name)
		if !isListed {
			unlisted = append(unlisted, cmp.Or(m.Name, m.ID))
			continue
		}
		listedMembers = append(listedMembers, m)
		owners[listed.Name]++
		if has, lists := differingWords(machineOf(m), listed); has != lists {
			differences = append(differences,
				fmt.Sprintf("%s has %s, but %s lists %s", m.Name, has, pack.OptionsFile, lists))
		}
	}

	var absent, shared []string
	for _, listed := range packed.List.Machines {
		if owners[listed.Name] == 0 {
			absent = append(absent, listed.Name)
		} else if owners[listed.Name] > 1 {
			shared = append(shared, listed.Name)
		}
	}

	note := func(text string, names []string) {
		if len(names) > 0 {
			s.UI.Note("%s: %s", text, ui.List(names))
		}
	}
	note("listed in "+pack.OptionsFile+", but not in the fleet", absent)
	note("in the fleet, but not listed in "+pack.OptionsFile, unlisted)
	note("several machines have this listed name, and each gets its values", shared)
	const most = 3
	for _, difference := range differences[:min(len(differences), most)] {
		s.UI.Note("%s", difference)
	}
	if len(differences) > most {
		s.UI.Note("the list is also wrong for %s", ui.Count(len(differences)-most, "more machine"))
	}
	return listedMembers, nil
}

func machineOf(m member) list.Machine {
	system, arch, _ := strings.Cut(m.Platform, "/")
	return list.Machine{ID: m.ID, Name: m.Name, Labels: m.Labels, OS: system, Arch: arch}
}

// differingWords describes a member and its listing, each by what differs. The texts are equal if nothing does.
func differingWords(actual list.Machine, listed list.Listed) (has, lists string) {
	expected := listed.Machine()
	describe := func(m, other list.Machine) string {
		var words []string
		for _, key := range slices.Sorted(maps.Keys(m.Labels)) {
			if m.Labels[key] != other.Labels[key] {
				words = append(words, key+"="+m.Labels[key])
			}
		}
		if actual.OS != "" && m.OS != other.OS {
			words = append(words, "os: "+m.OS)
		}
		if listed.Arch != "" && actual.Arch != "" && m.Arch != other.Arch { // Few lists need to name it.
			words = append(words, "arch: "+m.Arch)
		}
		return cmp.Or(strings.Join(words, " "), "no such label")
	}
	return describe(actual, expected), describe(expected, actual)
}

// checkListed refuses a push whose files would not render on a listed machine that it selects.
// It uses that machine's signed labels, as the machine will, so a list that is out of date stops no push.
func checkListed(s *session.Session, packed *pack.Packed, only fleet.Selector) error {
	members, err := compareListed(s, packed)
	if err != nil || len(members) == 0 {
		return err
	}
	bundle, err := render.Open(packed)
	if err != nil {
		return err
	}

	var found renderProblems
	for _, m := range members {
		awaitsLabels := m.Push == 0 && bundle.List.CheckLabels(machineOf(m)) != nil // It will be blocked.
		if m.Platform == "" || !session.Selects(only, m) || awaitsLabels {
			continue
		}
		texts, err := bundle.Render(s.Ctx, machineOf(m), func(render.File) error { return nil })
		if _, isEndless := errors.AsType[templates.LimitError](err); isEndless {
			found.add(m.Name, []string{err.Error()})
			break
		}
		if err != nil {
			return err
		}
		found.add(m.Name, texts)
	}
	if len(found.all) == 0 {
		return nil
	}

	shown := slicesx.Map(found.all[:min(len(found.all), ui.MaxFailures)], describeRenderProblem)
	return ui.UsageError("Nothing was pushed. Fix that, or leave those machines out with --only.",
		"the files would not render on %s", strings.Join(shown, "; on "))
}
