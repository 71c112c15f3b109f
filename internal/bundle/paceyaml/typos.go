package paceyaml

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// maxCompared limits the names that Typos compares, because the file may be a stranger's.
const maxCompared = 200

// Typo is a value of a machine that replaces no shared value, but nearly has the name of one.
type Typo struct {
	Machine, Name, Shared string

	// Mention matches the name in a template, and its variable in a script. A value that is used is no typo.
	Mention *regexp.Regexp
}

// Typos returns each such name once, with the first machine that has it.
func (l List) Typos() (typos []Typo) {
	shared := namesIn(l.Values)
	if len(shared) == 0 {
		return nil
	}

	compared := map[string]bool{}
	for _, m := range l.Machines {
		for _, name := range namesIn(m.Values) {
			if _, isShared := slices.BinarySearch(shared, name); isShared || compared[name] {
				continue
			}
			if compared[name] = true; len(compared) > maxCompared {
				return typos
			}
			if near := nearest(name, shared); near != "" {
				typos = append(typos, Typo{Machine: m.Name, Name: name, Shared: near, Mention: mentionOf(name)})
			}
		}
	}
	return typos
}

// namesIn returns the sorted names of an object, which may be nil. It leaves out those that are too long for a typo.
func namesIn(values json.RawMessage) []string {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(values, &fields) // Other values have no names.
	return slices.DeleteFunc(slices.Sorted(maps.Keys(fields)), func(name string) bool { return len(name) > 80 })
}

func mentionOf(name string) *regexp.Regexp {
	anyForUnusual := func(r rune) rune { // A script's variable has "_" for such a character.
		if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' {
			return r
		}
		return '.'
	}
	return regexp.MustCompile(`(\W|PACE_VALUE_)` + strings.Map(anyForUnusual, name) + `(\W|$)`)
}
