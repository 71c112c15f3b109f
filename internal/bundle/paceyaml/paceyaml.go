// Package paceyaml reads a bundle's pace.yaml, which may come from anybody's pull request.
// Package pack gives the entries their meaning, and pacectl the options.
package paceyaml

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"pace-node/internal/bundle/list"
	"pace-node/internal/machine/config"
	"pace-node/internal/util/spelling"
)

// listKeys are the keys that go into the signed list. All other keys are options of push.
var listKeys = []string{"files", "values", "machines"}

const nullTag = "!!null"

// MaxSize limits pace.yaml, in bytes. That leaves 1,600 bytes for each machine of the largest fleet.
const MaxSize = 16 << 20

// ReadFile returns a file's bytes for ReadList and ReadOptions. It stops as soon as they would refuse the size.
func ReadFile(open func(name string) (*os.File, error), name string) ([]byte, error) {
	file, err := open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, MaxSize+1))
}

// List is the part of pace.yaml that is signed, as it was written.
type List struct {
	Keys     []string // those of files, values and machines that the file has, even if they are empty
	Files    []FileEntry
	Values   json.RawMessage // an object, or nil
	Machines []list.Listed
}

// ReadList reads the keys files, values and machines.
func ReadList(data []byte) (l List, err error) {
	pairs, err := readPairs(data)
	if err != nil {
		return List{}, err
	}

	for pair := range slices.Chunk(pairs, 2) {
		key, value := pair[0], withoutAlias(pair[1])
		if slices.Contains(l.Keys, key.Value) {
			return List{}, fmt.Errorf("line %d: %s is given twice", key.Line, key.Value)
		}

		switch key.Value {
		case "files":
			l.Files, err = readFiles(value)
		case "machines":
			l.Machines, err = readMachines(value)
		case "values":
			if l.Values, err = readValues(value); err != nil {
				err = fmt.Errorf("line %d: invalid values: %w", key.Line, err)
			}
		default:
			continue
		}
		if err != nil {
			return List{}, err
		}
		l.Keys = append(l.Keys, key.Value)
	}
	return l, nil
}

// readPairs returns the keys and values at the top of the file, alternating.
func readPairs(data []byte) ([]*yaml.Node, error) {
	pairs, err := config.ReadMapping(data, MaxSize)
	if err != nil {
		return nil, err
	}
	room := min(baseExpanded+maxGrowth*len(data), maxExpanded)
	return pairs, checkNodes(pairs, &room, maxDepth)
}

// These limit the file, with each alias replaced by what it stands for. Aliases could otherwise multiply without end.
const (
	baseExpanded = 8 << 20  // bytes, for any file
	maxGrowth    = 32       // further bytes for each byte of the file
	maxExpanded  = 32 << 20 // bytes
	bytesPerNode = 20       // counted for each key and value, beside its text
	maxDepth     = 100
)

// checkNodes follows all aliases within those limits, so that no other function needs a limit. It also refuses what
// would silently be read as something else.
func checkNodes(nodes []*yaml.Node, room *int, depthLeft int) error {
	for _, written := range nodes {
		node := withoutAlias(written)
		*room -= bytesPerNode + encodedSize(node.Value)
		hasOwnTag := node.Style&yaml.TaggedStyle != 0 && node.Tag != "!!str"

		var err error
		switch {
		case *room < 0 || depthLeft == 0:
			err = errTooLarge
		case hasOwnTag: // such as !!int, which would change nothing
			return fmt.Errorf("line %d: the tag %s has no meaning here; put a text that starts with ! in quotes",
				node.Line, quote(node.Tag))
		case node.Kind == yaml.MappingNode && !hasPlainKeys(node):
			return fmt.Errorf("line %d: a key must be a plain word; pace.yaml is no template, so {{ }} does not work",
				node.Line)
		default:
			err = checkNodes(node.Content, room, depthLeft-1)
		}

		// Name the line of the outermost alias. It is the one that people can see to be wrong.
		isAlias := written.Kind == yaml.AliasNode
		if errors.Is(err, errTooLarge) && (isAlias || errors.Unwrap(err) == nil) {
			return fmt.Errorf("line %d: %w", written.Line, errTooLarge)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var errTooLarge = fmt.Errorf("with its aliases, the file is too deep (over %d levels) "+
	"or too large (over %d MiB plus %d times its size, or %d MiB); share data with the key values",
	maxDepth, baseExpanded>>20, maxGrowth, maxExpanded>>20)

// encodedSize returns about the bytes of a text in the signed list, where JSON writes < as \u003c.
func encodedSize(text string) int {
	size := len(text)
	for _, c := range []byte(text) {
		if c == '<' || c == '>' || c == '&' || (c < ' ' && c != '\n') {
			size += len(`u003c`)
		}
	}
	return size
}

func hasPlainKeys(mapping *yaml.Node) bool {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Kind != yaml.ScalarNode {
			return false
		}
	}
	return true
}

func withoutAlias(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

// Option is a key of pace.yaml that sets a flag of push.
type Option struct {
	Line   int
	Name   string   // of the flag
	Values []string // one value, or the items of a list
}

// ReadOptions reads all keys that ReadList skips. known has the names of the flags.
func ReadOptions(data []byte, known []string) (options []Option, err error) {
	pairs, err := readPairs(data)
	if err != nil {
		return nil, err
	}

	for pair := range slices.Chunk(pairs, 2) {
		key, value := pair[0], pair[1]
		option := Option{Line: key.Line, Name: strings.ReplaceAll(key.Value, "_", "-")}
		if slices.Contains(listKeys, key.Value) {
			continue
		}
		if !slices.Contains(known, option.Name) {
			return nil, UnknownKeyError{key.Line, key.Value, nearest(option.Name, slices.Concat(listKeys, known))}
		}

		items := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			items = value.Content
		}
		for _, item := range items {
			if err := config.CheckName(item); err != nil {
				return nil, fmt.Errorf("line %d: invalid %s: %w", item.Line, quote(key.Value), err)
			}
			option.Values = append(option.Values, item.Value)
		}
		options = append(options, option)
	}
	return options, nil
}

// UnknownKeyError reports a key at the top of pace.yaml that has no meaning.
type UnknownKeyError struct {
	Line         int
	Key, Nearest string // Nearest is "" if no known key is spelled alike
}

func (e UnknownKeyError) Error() string {
	text := fmt.Sprintf("line %d: unknown key %s", e.Line, quote(e.Key))
	if e.Nearest != "" {
		text += "; the nearest known one is " + e.Nearest
	}
	return text
}

// Explain puts the name of the file before an error of this package, as in "pace.yaml line 3: …".
func Explain(file string, err error) string {
	text := err.Error()
	if strings.HasPrefix(text, "line ") {
		return file + " " + text
	}
	return file + ": " + text
}

// nearest returns the first of the known words that needs the fewest edits, or "" if word is no typo of any.
func nearest(word string, known []string) string {
	return cmp.Or(spelling.Nearest(word, known)...)
}

// quote quotes and shortens user input for an error message.
func quote(text string) string { return fmt.Sprintf("%.80q", text) }
