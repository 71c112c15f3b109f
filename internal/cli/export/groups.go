package export

// This file names Ansible's groups. docs/examples/ansible makes the same groups on each machine.

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"pace-node/internal/cli/session"
	"pace-node/internal/format/selector"
	"pace-node/internal/util/lazy"
)

// notInGroup matches what becomes "_" in a group's name. Letters of all alphabets stay, with their accents.
var notInGroup = lazy.Regexp(`[^\pL\pM\pN_]`)

type label struct{ key, value string }

func (l label) tidy() label { return label{l.key, selector.TidyText(l.value)} }

func (l label) joined() string { return l.key + "_" + l.value }

// group returns the usual name of a label's group.
func (l label) group() string { return notInGroup().ReplaceAllString(l.tidy().joined(), "_") }

// otherNames returns the name in ASCII, and for a role also its value alone.
func (l label) otherNames() []string {
	names := []string{notIdentifier.ReplaceAllString(l.joined(), "_")}
	if role := l.tidy().value; l.key == "role" && plainWord.MatchString(role) {
		names = append(names, role)
	}
	return names
}

// ansibleGroups has the groups of each label in a fleet, the main one first. No two labels share a group.
type ansibleGroups map[label][]string

// groupsOf gives each label the group KEY_VALUE, and those of its otherNames that no other label wants.
// If labels differ only in punctuation, the name goes to the one that has none. The others get a suffix.
func groupsOf(wholeFleet []session.Member) ansibleGroups {
	groups := ansibleGroups{}
	wanted := map[string][]label{} // the tidy labels that want a name for their main group
	others := map[string][]label{} // the same for their otherNames
	claim := func(claims map[string][]label, name string, l label) {
		if len(claims[name]) < 2 && !slices.Contains(claims[name], l.tidy()) { // Two are enough for a conflict.
			claims[name] = append(claims[name], l.tidy())
		}
	}
	exact := map[string][]label{} // those of wanted in which nothing was replaced
	for _, m := range wholeFleet {
		for key, value := range m.Labels {
			l := label{key, value}
			if _, isKnown := groups[l]; isKnown || value == "" {
				continue
			}
			groups[l] = nil
			claim(wanted, l.group(), l)
			claim(exact, l.tidy().joined(), l)
			for _, name := range l.otherNames() {
				claim(others, name, l)
			}
		}
	}

	for l := range groups {
		alone := []label{l.tidy()}
		main := l.group()
		if !slices.Equal(wanted[main], alone) && !slices.Equal(exact[main], alone) {
			main += fmt.Sprintf("__%.4x", sha256.Sum256([]byte(l.key+"="+l.tidy().value)))
		}

		names := []string{main}
		for _, name := range l.otherNames() {
			if wanted[name] == nil && slices.Equal(others[name], alone) {
				names = append(names, name)
			}
		}
		groups[l] = slices.DeleteFunc(names, func(name string) bool {
			return slices.Contains(reservedNames, name) || strings.HasPrefix(name, idPrefix)
		})
	}
	return groups
}

// of returns the groups of a machine with these labels.
func (g ansibleGroups) of(labels map[string]string) (groups []string) {
	for key, value := range labels {
		groups = append(groups, g[label{key, value}]...)
	}
	return groups
}

// notes names the groups of the members that have a suffix.
func (g ansibleGroups) notes(members []session.Member) (notes []string) {
	for _, m := range members {
		for key, value := range m.Labels {
			l := label{key, value}
			if names := g[l]; len(names) > 0 && strings.HasPrefix(names[0], l.group()+"__") {
				notes = append(notes, fmt.Sprintf("the group of %s=%s is %s, because another label also gives %s",
					key, value, names[0], l.group()))
			}
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// takenNames returns the names that no host may have, in lower case: the reserved names, and those of all groups.
// Otherwise a machine could name itself "db", and get the plays for the group db.
// A name that two labels want counts too, because a playbook may still have it.
func (g ansibleGroups) takenNames() map[string]bool {
	taken := map[string]bool{}
	for _, name := range reservedNames {
		taken[name] = true
	}
	for l, groups := range g {
		for _, name := range slices.Concat(groups, l.otherNames()) {
			taken[strings.ToLower(name)] = true
		}
	}
	return taken
}
