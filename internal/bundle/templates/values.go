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
	found, err := r.selection(key, texts)
	if err != nil {
		return nil, err
	}
	if err := r.current.step(1, found.steps); err != nil {
		return nil, err
	}

	if r.current.selected == nil {
		r.current.selected = map[string][]any{}
	}
	r.current.selected[key] = found.items
	return found.items, nil
}

// selection is a result of the function machines. No template can change it, so all templates and machines share it.
type selection struct {
	items []any
	steps int64 // what a template pays for the items
}

// maxKeptItems limits the items in Renderer.selections, because a template may compute ever new selectors.
const maxKeptItems = 1 << 20

// selection returns the result for the arguments of the function machines. key is texts in one string.
func (r *Renderer) selection(key string, texts []string) (selection, error) {
	if found, isKept := r.selections[key]; isKept {
		return found, nil
	}
	positions, err := r.selectListed(texts)
	if err != nil {
		return selection{}, err
	}

	var found selection
	for _, i := range positions {
		m := r.list.Machines[i]
		if r.described[i] == nil {
			r.described[i] = describe(m.Machine(), merge(r.shared, r.own[m.Name]))
		}
		found.items = append(found.items, r.described[i])
		found.steps += int64(1 + len(m.Labels) + len(r.own[m.Name]))
	}

	if r.keptItems += len(positions) + len(key); r.keptItems > maxKeptItems {
		clear(r.selections)
		r.keptItems = 0
	}
	r.selections[key] = found
	return found, nil
}

// selectListed returns the positions of the listed machines that the arguments of the function machines select.
func (r *Renderer) selectListed(texts []string) (positions []int, err error) {
	if len(r.list.Machines) == 0 {
		return nil, functionError{reason: "pace.yaml lists no machines"}
	}
	if r.index == nil {
		machines := make([]list.Machine, len(r.list.Machines))
		for i, listed := range r.list.Machines {
			machines[i] = listed.Machine()
		}
		r.index = new(list.IndexMachines(machines))
	}

	// The list tells a name after a label, as in "role=web lb1", from a value with a space, as in "site=New York".
	words := strings.Fields(strings.Join(texts, " "))
	if slices.ContainsFunc(words, func(word string) bool { return !r.knows(word) }) {
		words = selector.Split(texts...)
	}
	for i, word := range words {
		if !r.knows(word) {
			return nil, functionError{reason: "no machine in pace.yaml has the label or name", value: word}
		}
		if _, isName := r.list.Find(word); isName && word != selector.AllWord {
			words[i] = list.IDOfName(word)
		}
	}

	if positions = r.index.Matching(words); len(positions) == 0 {
		return nil, functionError{reason: "no machine in pace.yaml matches", value: strings.Join(texts, " ")}
	}
	return positions, nil
}

// knows reports whether a word is "all", a listed name or a listed label.
func (r *Renderer) knows(word string) bool {
	if _, value, isLabel := strings.Cut(word, "="); isLabel {
		return value != "" && r.index.HasLabel(word)
	}
	_, isListed := r.list.Find(word)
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

// merge returns the shared values, in which a machine's own replace whole values. It changes neither.
func merge(shared, own mapping) mapping {
	if len(own) == 0 {
		return shared
	}
	merged := maps.Clone(shared)
	maps.Copy(merged, own)
	return merged
}

// overlay adds values to r.values, until the caller calls remove. That is faster than merge for many shared values.
func (r *Renderer) overlay(values mapping) (remove func()) {
	maps.Copy(r.values, values)
	return func() {
		for name := range values {
			if shared, isShared := r.shared[name]; isShared {
				r.values[name] = shared
			} else {
				delete(r.values, name)
			}
		}
	}
}

// valuesOf returns an entry's values. No template can change them, so all machines and files of the entry share them.
func (r *Renderer) valuesOf(e list.Entry) (mapping, error) {
	if values, isKept := r.decoded[string(e.Values)]; isKept {
		return values, nil
	}
	values, err := decodeValues(e.Values)
	if err == nil {
		r.decoded[string(e.Values)] = values
	}
	return values, err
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
