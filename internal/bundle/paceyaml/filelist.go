// Package paceyaml reads a bundle's pace.yaml. Package pack gives the entries their meaning.
package paceyaml

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/machine/config"
	"pace-node/internal/util/lazy"
)

// filesKey is the one key of pace.yaml that is no flag of push.
const filesKey = "files"

// FileEntry is an entry of the list, as it was written.
type FileEntry struct {
	Line int

	From, To, Link    string
	Owner, Mode, Then string
	Absent, Keep      bool
	Only              []string
	Values            json.RawMessage // an object, or nil
}

// ReadFileEntries returns the list of files in a pace.yaml, and whether it has such a list. The list may be empty.
func ReadFileEntries(data []byte) (entries []FileEntry, found bool, err error) {
	pairs, err := config.ReadMapping(data)
	if err != nil {
		return nil, false, err
	}

	for pair := range slices.Chunk(pairs, 2) {
		key, items := pair[0], pair[1]
		if key.Value != filesKey {
			continue
		}
		if found {
			return nil, true, fmt.Errorf("line %d: %s is given twice", key.Line, filesKey)
		}
		found = true
		if items.Kind != yaml.SequenceNode && items.Tag != "!!null" {
			return nil, true, fmt.Errorf("line %d: %s must be a list, such as: - {from: motd, to: /etc/motd}",
				key.Line, filesKey)
		}

		for _, item := range items.Content {
			entry, err := readFileEntry(item)
			if err != nil {
				return nil, true, err
			}
			entries = append(entries, entry)
		}
	}
	return entries, found, nil
}

func readFileEntry(item *yaml.Node) (FileEntry, error) {
	entry := FileEntry{Line: item.Line}
	if item.Kind != yaml.MappingNode {
		return entry, fmt.Errorf("line %d: expected an entry, such as: {from: motd, to: /etc/motd}", item.Line)
	}
	texts := map[string]*string{
		"from": &entry.From, "to": &entry.To, "link": &entry.Link,
		"owner": &entry.Owner, "mode": &entry.Mode, "then": &entry.Then,
	}
	switches := map[string]*bool{"absent": &entry.Absent, "keep": &entry.Keep}

	var seen []string
	for pair := range slices.Chunk(item.Content, 2) {
		key, value := pair[0].Value, withoutAlias(pair[1])
		var err error
		switch {
		case slices.Contains(seen, key):
			err = errors.New("it is given twice")
		case texts[key] != nil:
			*texts[key], err = value.Value, config.CheckPlain(value)
		case switches[key] != nil:
			if value.Tag == "!!null" || value.Decode(switches[key]) != nil {
				err = errors.New("expected true or false")
			}
		case key == "only":
			entry.Only, err = readWords(value)
		case key == "values":
			entry.Values, err = readValues(value)
		default:
			err = errors.New("an entry has from, to, link, absent, only, values, owner, mode, keep and then")
		}
		if err != nil {
			return entry, fmt.Errorf("line %d: invalid %s: %w", pair[0].Line, quote(key), err)
		}
		seen = append(seen, key)
	}
	return entry, nil
}

func withoutAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

// readWords accepts "role=web env=prod", and a list of such texts. An empty selector is an error, because it would
// select all machines.
func readWords(node *yaml.Node) (words []string, err error) {
	items := []*yaml.Node{node}
	if node.Kind == yaml.SequenceNode {
		items = node.Content
	}
	for _, item := range items {
		if err := config.CheckPlain(item); err != nil {
			return nil, err
		}
		words = append(words, strings.Fields(item.Value)...)
	}

	if len(words) == 0 {
		return nil, errors.New("it is empty; for all machines, leave it out")
	}
	if slices.ContainsFunc(words, func(word string) bool { return strings.Contains(word, ",") }) {
		return nil, errors.New("separate its words with spaces, or write a list: [role=web, role=db]")
	}
	return words, nil
}

func readValues(node *yaml.Node) (json.RawMessage, error) {
	if node.Kind != yaml.MappingNode {
		return nil, errors.New("expected names with values, such as: {port: 8080}")
	}
	room := maxValues
	values, err := plainValue(node, &room)
	if err != nil {
		return nil, err
	}
	return json.Marshal(values)
}

// These limit the values of one entry. Aliases could otherwise multiply them without end.
const (
	maxValues     = 1 << 20 // bytes
	bytesPerValue = 100     // counted for each value, beside its text
)

var decimalNumber = lazy.Regexp(`^(0|-?[1-9][0-9]*)(\.[0-9]+)?$`)

// plainValue converts YAML so that a template prints each value as it was written. YAML itself would turn the mode 0640
// into 416, and the version 1.10 into 1.1.
func plainValue(node *yaml.Node, room *int) (_ any, err error) {
	node = withoutAlias(node)
	if *room -= bytesPerValue + len(node.Value); *room < 0 {
		return nil, errors.New("they are too many or too long; put such data into a file")
	}

	switch node.Kind {
	case yaml.SequenceNode:
		items := make([]any, len(node.Content))
		for i, item := range node.Content {
			if items[i], err = plainValue(item, room); err != nil {
				return nil, err
			}
		}
		return items, nil
	case yaml.MappingNode:
		return plainMapping(node, room)
	}

	switch isNumber := node.Tag == "!!int" || node.Tag == "!!float"; {
	case node.Tag == "!!bool":
		return strings.EqualFold(node.Value, "true"), nil
	case isNumber && decimalNumber().MatchString(node.Value):
		return json.Number(node.Value), nil
	}
	return node.Value, config.CheckPlain(node)
}

// plainMapping supports YAML's merge key, so that {<<: *defaults, port: 81} overrides one of the defaults.
func plainMapping(node *yaml.Node, room *int) (map[string]any, error) {
	const mergeKey = "<<"
	fields := map[string]any{}
	for pair := range slices.Chunk(node.Content, 2) {
		key := pair[0].Value
		*room -= len(key)
		if _, isRepeat := fields[key]; isRepeat {
			return nil, fmt.Errorf("%s is given twice", quote(key))
		}
		value, err := plainValue(pair[1], room)
		if err != nil && pair[1].Kind == yaml.ScalarNode {
			return nil, fmt.Errorf("%s: %w", quote(key), err)
		} else if err != nil {
			return nil, err
		}
		fields[key] = value
	}

	merged, hasMerge := fields[mergeKey]
	if !hasMerge {
		return fields, nil
	}
	defaults, isMapping := merged.(map[string]any)
	if !isMapping {
		return nil, errors.New("<< takes one mapping, as in: {<<: *defaults, port: 81}")
	}
	delete(fields, mergeKey)
	maps.Copy(defaults, fields)
	return defaults, nil
}

// Entry is one key of a YAML file.
type Entry struct {
	Line   int
	Key    string
	Values []string // one value, or the items of a list
}

// ReadEntries parses a YAML mapping whose values are plain, or lists of plain values.
// It knows no option names. pacectl uses it for the options file in a pushed folder.
// It skips the list of files, which ReadFileEntries reads.
func ReadEntries(data []byte) ([]Entry, error) {
	pairs, err := config.ReadMapping(data)
	if err != nil {
		return nil, err
	}

	var entries []Entry
	for pair := range slices.Chunk(pairs, 2) {
		key, valueNode := pair[0], pair[1]
		if key.Value == filesKey {
			continue
		}
		entry := Entry{Line: key.Line, Key: key.Value}
		items := []*yaml.Node{valueNode}
		if valueNode.Kind == yaml.SequenceNode {
			items = valueNode.Content
		}

		for _, item := range items {
			if err := config.CheckPlain(item); err != nil {
				return nil, fmt.Errorf("line %d: invalid %s: %w", item.Line, quote(entry.Key), err)
			}
			entry.Values = append(entry.Values, item.Value)
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// quote quotes and shortens user input for an error message.
func quote(text string) string { return fmt.Sprintf("%.80q", text) }
