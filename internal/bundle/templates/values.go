package templates

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/bundle/list"
	"pace-node/internal/format/selector"
)

// machines is the template function of that name.
func (r *Renderer) machines(arguments ...any) ([]any, error) {
	texts, err := r.current.texts(arguments...)
	if err != nil {
		return nil, err
	}
	key := strings.Join(texts, "\x00")
	r.current.lastSelection = key
	if items := r.current.selected[key]; items != nil {
		return items, nil
	}

	// Each word is compared with each machine, and each machine may get a copy of the shared values.
	words := len(texts) + len(strings.Fields(key))
	if err := r.current.step(int64(len(r.list.Machines)), int64(1+words+len(r.shared))); err != nil {
		return nil, err
	}
	selected, err := selectListed(r.list, texts)
	if err != nil {
		return nil, err
	}

	var items []any
	for _, m := range selected {
		if err := r.current.step(1, int64(1+len(m.Labels)+len(r.own[m.Name]))); err != nil {
			return nil, err
		}
		items = append(items, describe(m.Machine(), merge(r.shared, r.own[m.Name])))
	}
	if r.current.selected == nil {
		r.current.selected = map[string][]any{}
	}
	r.current.selected[key] = items
	return items, nil
}

// selectListed returns the listed machines that the arguments of the function machines select.
func selectListed(l list.List, texts []string) (selected []list.Listed, err error) {
	if len(l.Machines) == 0 {
		return nil, functionError{reason: "pace.yaml lists no machines"}
	}

	// The list tells a name after a label, as in "role=web lb1", from a value with a space, as in "site=New York".
	words := strings.Fields(strings.Join(texts, " "))
	if slices.ContainsFunc(words, func(word string) bool { return !knows(l, word) }) {
		words = selector.Split(texts...)
	}
	for i, word := range words {
		if !knows(l, word) {
			return nil, functionError{reason: "no machine in pace.yaml has the label or name", value: word}
		}
		if _, isName := l.Find(word); isName && word != selector.AllWord {
			words[i] = list.IDOfName(word)
		}
	}

	for _, m := range l.Machines {
		if selector.Matches(words, selector.Machine{ID: list.IDOfName(m.Name), Labels: m.Labels}) {
			selected = append(selected, m)
		}
	}
	if len(selected) == 0 {
		return nil, functionError{reason: "no machine in pace.yaml matches", value: strings.Join(texts, " ")}
	}
	return selected, nil
}

// knows reports whether a word is "all", a listed name or a listed label.
func knows(l list.List, word string) bool {
	if key, value, isLabel := strings.Cut(word, "="); isLabel {
		hasLabel := func(m list.Listed) bool { return m.Labels[key] == value }
		return value != "" && slices.ContainsFunc(l.Machines, hasLabel)
	}
	_, isListed := l.Find(word)
	return isListed || word == selector.AllWord
}

// mapping holds values or labels. No value in it is nil.
type mapping = map[string]any

// machineData is the top of a template's data, and each result of machines. Its names are fixed, so a missing one is
// always a typo.
type machineData map[string]any

const machineFields = "a machine has .Name, .Labels, .Values, .OS and .Arch"

func describe(m list.Machine, values mapping) machineData {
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

var errInvalidValues = functionError{reason: "the values are not a mapping"}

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
