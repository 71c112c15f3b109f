package cli

// This file compares the machines in pace.yaml with the fleet, for push, rollback and diff.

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

// compareListed notes where the list and the fleet disagree. It returns all members, if there is a list.
// source names the file with the list.
//
// That is only a note, because people list a machine before they add it. It suggests no label command:
// a hacked machine could take a listed name, and would then get the secrets of that name's labels.
func compareListed(s *session.Session, packed *pack.Packed, source string) ([]member, error) {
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
		owners[listed.Name]++
		if has, lists := differingWords(machineOf(m), listed); has != lists {
			differences = append(differences,
				fmt.Sprintf("%s has %s, but %s lists %s", m.Name, has, source, lists))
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
	note("listed in "+source+", but not in the fleet", absent)
	note("in the fleet, but not listed in "+source, unlisted)
	note("several machines have this listed name, and each gets its values", shared)
	const most = 3
	for _, difference := range differences[:min(len(differences), most)] {
		s.UI.Note("%s", difference)
	}
	if len(differences) > most {
		s.UI.Note("the list is also wrong for %s", ui.Count(len(differences)-most, "more machine"))
	}
	if len(differences) > 0 {
		s.UI.Note("a push assigns no labels. Each machine keeps its own, even while it is off, until you label it")
	}
	return everybody.Members, nil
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

// checkListed refuses a push whose files would not render on a listed machine that it selects. If they would not
// render on an unlisted one, that is a reason to ask first, because such a machine may become the canary.
// It uses each machine's signed labels, as the machine will, so a list that is out of date stops no push.
// Without packed.Archive, it only calls compareListed.
func checkListed(s *session.Session, packed *pack.Packed, only fleet.Selector, source string) ([]string, error) {
	members, err := compareListed(s, packed, source)
	if err != nil || len(members) == 0 || packed.Archive == nil {
		return nil, err
	}
	bundle, err := render.Open(packed)
	if err != nil {
		return nil, err
	}

	var listed [][]member // each alone, because it has its own values
	var unlisted []member
	for _, m := range members {
		_, isListed := bundle.List.Find(m.Name)
		awaitsLabels := m.Push == 0 && bundle.List.CheckClaimedName(machineOf(m)) != nil // It will be blocked.
		switch {
		case m.Platform == "" || !session.Selects(only, m) || awaitsLabels:
		case isListed:
			listed = append(listed, []member{m})
		case m.Hold == nil:
			unlisted = append(unlisted, m)
		}
	}

	problems, _, err := renderGroups(s, bundle, listed)
	if err != nil {
		return nil, err
	}
	if problems != "" {
		return nil, ui.UsageError("Nothing was pushed. Fix that, or leave those machines out with --only.",
			"the files would not render on %s", problems)
	}

	problems, failing, err := renderGroups(s, bundle, groupAlike(bundle.List, unlisted))
	if err != nil || problems == "" {
		return nil, err
	}
	return []string{
		"The files would not render on " + problems,
		s.Hint(source + " does not list such a machine, and its failure can stop the push for all. " +
			"List it, or run: pacectl hold " + strings.Join(slicesx.Map(failing, session.ArgOf), " ")),
	}, nil
}

// groupAlike groups the unlisted members that differ only in their names. A fleet may have thousands.
func groupAlike(l list.List, members []member) (groups [][]member) {
	inOnly := map[string]bool{} // Among these words are the ids of the machines that have entries of their own.
	for _, entry := range l.Entries {
		for _, word := range entry.Only {
			inOnly[word] = true
		}
	}

	position := map[string]int{}
	for _, m := range members {
		kind := fmt.Sprintf("%s %q", m.Platform, m.Labels)
		if inOnly[m.ID] {
			kind = m.ID
		}
		if _, isKnown := position[kind]; !isKnown {
			position[kind] = len(groups)
			groups = append(groups, nil)
		}
		groups[position[kind]] = append(groups[position[kind]], m)
	}
	return groups
}

// renderGroups renders the first machine of each group. problems describes the first few failures, or is "".
func renderGroups(
	s *session.Session, bundle *render.Bundle, groups [][]member,
) (problems string, failing []member, _ error) {
	var found renderProblems
	for _, group := range groups {
		texts, err := bundle.Render(s.Ctx, machineOf(group[0]), func(render.File) error { return nil })
		_, isEndless := errors.AsType[templates.LimitError](err)
		if isEndless {
			texts = []string{err.Error()}
		} else if err != nil {
			return "", nil, err
		}

		if len(texts) > 0 {
			failing = append(failing, group...)
			for _, m := range group {
				found.add(m.Name, texts)
			}
		}
		if isEndless { // It would take long for every group.
			break
		}
	}

	shown := slicesx.Map(found.all[:min(len(found.all), ui.MaxFailures)], describeRenderProblem)
	return strings.Join(shown, "; on "), failing, nil
}
