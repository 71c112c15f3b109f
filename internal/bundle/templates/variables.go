package templates

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pace-node/internal/util/lazy"
)

// VariablePrefix starts the name of each variable that holds a value.
const VariablePrefix = "PACE_VALUE_"

// Every system can start a script with variables of these sizes, in bytes.
const (
	maxVariable  = 30_000
	maxVariables = 120_000 // together
)

var unsafeInVariable = lazy.Regexp(`[^A-Za-z0-9_]`)

// Variables returns the values of a machine for its scripts, each as PACE_VALUE_name=TEXT. A list has one item to a
// line. Mappings, and lists that hold lists or mappings, are only for templates.
//
// It leaves out the values that cannot be passed, and returns the others beside an error. See CheckVariables.
func (r *Renderer) Variables(machineName string) (variables []string, err error) {
	listed, _ := r.list.Find(machineName)
	own := r.own[listed.Name]
	shared := r.sharedVariables()
	added := shared.replacedBy(own)

	for _, value := range slices.Sorted(maps.Keys(merge(r.shared, own))) {
		passed := shared.passed
		if own[value] != nil {
			passed = added.passed
		}
		if v := passed[strings.ToLower(variableName(value))]; v != nil && v.value == value {
			variables = append(variables, v.name+"="+v.text)
		}
	}

	isAny := func(string) bool { return true }
	return variables, cmp.Or(shared.check(isAny), added.check(isAny))
}

// CheckVariables fails if Variables leaves out a variable that isRead, for any machine. A script could take an unset
// list of users for an empty one.
func (r *Renderer) CheckVariables(isRead func(variable string) bool) error {
	shared := r.sharedVariables()
	if err := shared.check(isRead); err != nil {
		return err
	}
	for _, m := range r.list.Machines {
		if err := shared.replacedBy(r.own[m.Name]).check(isRead); err != nil {
			return fmt.Errorf("for %s, %w", m.Name, err)
		}
	}
	return nil
}

// variable is a value as a script gets it.
type variable struct {
	value, name, text string // value is the name in pace.yaml
	problem           error  // why it is left out
}

// variableSet has the variables of the shared values, or those of one machine's own values.
type variableSet struct {
	passed  map[string]*variable // by their names in lowercase, as Windows compares them
	leftOut []*variable
	size    int // bytes; for a machine, with the shared variables that it keeps
}

func (r *Renderer) sharedVariables() variableSet {
	if r.variables.passed == nil {
		r.variables = variableSet{}.replacedBy(r.shared)
	}
	return r.variables
}

func variableName(value string) string {
	return VariablePrefix + unsafeInVariable().ReplaceAllString(value, "_")
}

// replacedBy returns the variables of values that add to those of s, or replace them. Its cost does not depend on s.
func (s variableSet) replacedBy(values mapping) variableSet {
	const advice = "put it into a mapping, which only templates get"
	added := variableSet{passed: map[string]*variable{}, size: s.size}
	for value := range values {
		if old, exists := s.passed[strings.ToLower(variableName(value))]; exists && old.value == value {
			added.size -= len(old.name) + len(old.text)
		}
	}

	for _, value := range slices.Sorted(maps.Keys(values)) {
		text, isPlain := linesOf(values[value])
		if !isPlain {
			continue
		}
		v := &variable{value: value, name: variableName(value), text: text}
		key, size := strings.ToLower(v.name), len(v.name)+len(text)
		other, isTaken := added.passed[key]
		if !isTaken {
			other, isTaken = s.passed[key]
			isTaken = isTaken && values[other.value] == nil
		}

		switch {
		case isTaken:
			v.problem = fmt.Errorf("the values %.80q and %.80q are one variable in scripts; rename one",
				other.value, value)
		case size > maxVariable || added.size+size > maxVariables:
			v.problem = fmt.Errorf("the value %.80q makes the variables of scripts too large; %s", value, advice)
		case strings.Contains(text, "\x00"):
			v.problem = fmt.Errorf("the value %.80q has a NUL character, which a script cannot get; %s", value, advice)
		default:
			added.passed[key] = v
			added.size += size
			continue
		}
		added.leftOut = append(added.leftOut, v)
	}
	return added
}

func (s variableSet) check(isRead func(variable string) bool) error {
	for _, v := range s.leftOut {
		if isRead(v.name) {
			return v.problem
		}
	}
	return nil
}

func linesOf(value any) (text string, isPlain bool) {
	items, isList := value.([]any)
	if !isList {
		items = []any{value}
	}

	var lines []string
	for _, item := range items {
		line, err := textOf(item)
		if err != nil {
			return "", false
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n"), true
}
