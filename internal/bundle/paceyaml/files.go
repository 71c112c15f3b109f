package paceyaml

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/format/selector"
	"pace-node/internal/machine/config"
)

// FileEntry is an entry of the list, as it was written.
type FileEntry struct {
	Line int

	From, To, Link    string
	Owner, Mode, Then string
	Absent, Keep      bool
	Only              []string
	Values            json.RawMessage // an object, or nil
}

func readFiles(items *yaml.Node) (entries []FileEntry, err error) {
	if items.Kind != yaml.SequenceNode && items.Tag != nullTag {
		return nil, fmt.Errorf("line %d: files must be a list, such as: - {from: motd, to: /etc/motd}", items.Line)
	}
	for _, item := range items.Content {
		entry, err := readFileEntry(item)
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	return entries, nil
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
			*texts[key], err = value.Value, checkText(key, value)
		case switches[key] != nil:
			if value.Tag == nullTag || value.Decode(switches[key]) != nil {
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

// checkText checks a value of an entry that is one text.
func checkText(key string, value *yaml.Node) error {
	switch {
	case value.Tag == nullTag || (value.Kind == yaml.ScalarNode && value.Value == ""):
		return errors.New("it is empty; give it a value, or leave it out")
	case key != "from" && key != "then" && strings.Contains(value.Value, "{{"):
		return errNoTemplate
	case key != "then":
		return config.CheckName(value)
	}
	return config.CheckPlain(value)
}

var errNoTemplate = errors.New("pace.yaml is no template; write one entry for each case, and choose with only")

// readWords accepts "role=web env=prod", and a list of such texts. In a list, a label's value may have spaces.
// An empty selector is an error, because it would select all machines.
func readWords(node *yaml.Node) (words []string, err error) {
	items := []*yaml.Node{node}
	if node.Kind == yaml.SequenceNode || node.Tag == nullTag {
		items = node.Content
	}
	for _, item := range items {
		if err := config.CheckPlain(item); err != nil {
			return nil, err
		}
		if strings.Contains(item.Value, "{{") {
			return nil, errNoTemplate
		}
		for _, word := range selector.Split(item.Value) {
			if node.Kind == yaml.SequenceNode && strings.Contains(item.Value, "=") {
				words = append(words, word)
			} else {
				words = append(words, strings.Fields(word)...)
			}
		}
	}

	if len(words) == 0 {
		return nil, errors.New("it is empty; for all machines, leave it out")
	}
	if slices.ContainsFunc(words, func(word string) bool { return strings.Contains(word, ",") }) {
		return nil, errors.New("separate its words with spaces, or write a list: [role=web, role=db]")
	}
	if slices.ContainsFunc(words, func(word string) bool { return strings.HasPrefix(word, "!") }) {
		return nil, errors.New("it cannot be negated with !; name the labels that you want")
	}
	return words, selector.CheckSyntax(words...)
}
