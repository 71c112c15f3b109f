package list

// The keys "values" and "machines" of pace.yaml are signed with the entries. They describe the fleet, and do not
// change it: a machine's entries and its own .Labels come from its signed labels.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/format/selector"
	"pace-node/internal/util/lazy"
)

// Listed is a machine as pace.yaml describes it.
type Listed struct {
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels,omitempty"`
	OS     string            `json:"os,omitempty"`
	Arch   string            `json:"arch,omitempty"`
	Values json.RawMessage   `json:"values,omitempty"` // an object
}

// Machine returns the machine that the list expects. Its id is the IDOfName.
func (l Listed) Machine() Machine {
	return Machine{
		ID: IDOfName(l.Name), Name: l.Name, Labels: l.Labels, OS: cmp.Or(l.OS, "linux"), Arch: cmp.Or(l.Arch, "amd64"),
	}
}

// IDOfName stands in for a machine's id where there is no fleet. A selector never reads it as a state.
func IDOfName(name string) string { return "@" + strings.ToLower(name) }

// CompareNames is the order of List.Machines. Names that differ only in case are equal.
func CompareNames(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) }

var plainName = lazy.Regexp(`^[\pL\pN_][\pL\pN_.-]{0,62}$`)

// CheckName refuses a listed name that is not a plain file name on every system. render makes a folder for each.
func CheckName(name string) error {
	if !plainName().MatchString(name) {
		return fmt.Errorf("invalid name %.80q; use up to 63 letters, digits, dots, hyphens and underscores, "+
			"with no dot or hyphen at the start", name)
	}
	if notOnWindows().MatchString("/" + name) {
		return fmt.Errorf("invalid name %q; Windows allows no folder of that name, so rename the machine", name)
	}
	return nil
}

// Find returns the listed machine with a name, in any case of letters.
func (l List) Find(name string) (Listed, bool) {
	i, found := slices.BinarySearchFunc(l.Machines, name, func(m Listed, name string) int {
		return CompareNames(m.Name, name)
	})
	if !found {
		return Listed{}, false
	}
	return l.Machines[i], true
}

// CheckRename fails if a machine would lose its own values because it has another name than in its last good attempt.
func (l List) CheckRename(former, present string) error {
	_, wasListed := l.Find(former)
	if _, isListed := l.Find(present); wasListed && !isListed {
		return fmt.Errorf("pace.yaml lists this machine as %s, but its name is %s now; change the name there, and push",
			former, present)
	}
	return nil
}

// selectListed returns the listed machines that the arguments of the function machines select.
func (l List) selectListed(texts []string) (selected []Listed, err error) {
	if len(l.Machines) == 0 {
		return nil, slip{reason: "pace.yaml lists no machines"}
	}

	// The list tells a name after a label, as in "role=web lb1", from a value with a space, as in "site=New York".
	words := strings.Fields(strings.Join(texts, " "))
	if slices.ContainsFunc(words, func(word string) bool { return !l.knows(word) }) {
		words = selector.Split(texts...)
	}
	for i, word := range words {
		if !l.knows(word) {
			return nil, slip{reason: "no machine in pace.yaml has the label or name", value: word}
		}
		if _, isName := l.Find(word); isName && word != selector.AllWord {
			words[i] = IDOfName(word)
		}
	}

	for _, m := range l.Machines {
		if selector.Matches(words, selector.Machine{ID: IDOfName(m.Name), Labels: m.Labels}) {
			selected = append(selected, m)
		}
	}
	if len(selected) == 0 {
		return nil, slip{reason: "no machine in pace.yaml matches", value: strings.Join(texts, " ")}
	}
	return selected, nil
}

// knows reports whether a word is "all", a listed name or a listed label.
func (l List) knows(word string) bool {
	if key, value, isLabel := strings.Cut(word, "="); isLabel {
		return value != "" && slices.ContainsFunc(l.Machines, func(m Listed) bool { return m.Labels[key] == value })
	}
	_, isListed := l.Find(word)
	return isListed || word == selector.AllWord
}

// machines is the template function of that name.
func (r *Renderer) machines(arguments ...any) ([]any, error) {
	texts, err := r.run.texts(arguments...)
	if err != nil {
		return nil, err
	}
	key := strings.Join(texts, "\x00")
	r.run.lastSelection = key
	if items := r.run.selected[key]; items != nil {
		return items, nil
	}

	// Each word is compared with each machine, and each machine may get a copy of the shared values.
	words := len(texts) + len(strings.Fields(key))
	if err := r.run.step(int64(len(r.list.Machines)), int64(1+words+len(r.shared))); err != nil {
		return nil, err
	}
	selected, err := r.list.selectListed(texts)
	if err != nil {
		return nil, err
	}

	var items []any
	for _, m := range selected {
		if err := r.run.step(1, int64(1+len(m.Labels)+len(r.own[m.Name]))); err != nil {
			return nil, err
		}
		items = append(items, describe(m.Machine(), merge(r.shared, r.own[m.Name])))
	}
	if r.run.selected == nil {
		r.run.selected = map[string][]any{}
	}
	r.run.selected[key] = items
	return items, nil
}

// mapping holds values or labels. No value in it is nil.
type mapping = map[string]any

// machineData is the top of a template's data, and each result of machines. Its names are fixed, so a missing one is
// always a typo.
type machineData map[string]any

const machineFields = "a machine has .Name, .Labels, .Values, .OS and .Arch"

func describe(m Machine, values mapping) machineData {
	labels := mapping{}
	for key, value := range m.Labels {
		labels[key] = value
	}
	return machineData{"Name": m.Name, "Labels": labels, "Values": values, "OS": m.OS, "Arch": m.Arch}
}

func fieldsOf(value any) (fields mapping, ok bool) {
	if data, isMachine := value.(machineData); isMachine {
		return data, true
	}
	fields, ok = value.(mapping)
	return fields, ok
}

// merge returns the shared values, in which the others replace whole values. It changes none of its arguments.
func merge(shared mapping, others ...mapping) mapping {
	merged := shared
	for _, values := range others {
		if len(values) > 0 {
			merged = maps.Clone(merged)
			maps.Copy(merged, values)
		}
	}
	return merged
}

// decodeValues returns whole numbers as int64, so that "eq .Values.port 80" works. Others stay as they were written.
func decodeValues(encoded json.RawMessage) (mapping, error) {
	values := mapping{}
	if len(encoded) == 0 {
		return values, nil
	}
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	if err := decoder.Decode(&values); err != nil || values == nil {
		return nil, errInvalidValues
	}
	withIntegers(values)
	return values, nil
}

var errInvalidValues = slip{reason: "the values are not a mapping"}

func withIntegers(value any) any {
	switch value := value.(type) {
	case json.Number:
		if whole, err := value.Int64(); err == nil {
			return whole
		}
	case []any:
		for i := range value {
			value[i] = withIntegers(value[i])
		}
	case mapping:
		for key := range value {
			value[key] = withIntegers(value[key])
		}
	}
	return value
}
