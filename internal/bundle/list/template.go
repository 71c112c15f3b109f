package list

// A template is a Go text/template. A missing value is an error, so a typo cannot install an empty password.
// The function default is the one way to allow a missing value.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"
	"unicode/utf8"
)

// maxRendered limits the result of one template, in bytes.
const maxRendered = 16 << 20

// Rendered is the result of a template.
type Rendered struct {
	Content    []byte
	UsesSecret bool
}

// Secrets returns the value of a secret, and whether the machine has it.
type Secrets func(name string) (value []byte, found bool)

// Render runs an entry's template, whose source is text. An error starts with the file and line, and has no secret.
func (e Entry) Render(text []byte, m Machine, secrets Secrets) (Rendered, error) {
	var used []string
	secret := func(name string) (string, error) {
		value, found := secrets(name)
		if !found {
			return "", fmt.Errorf("it has no secret %.64q; to see who gets that, run: pacectl secret list", name)
		}
		used = append(used, withoutLineEnd(string(value)))
		return used[len(used)-1], nil
	}

	parsed, data, err := e.parse(text, m, secret)
	if err != nil {
		return Rendered{}, explain(err)
	}
	var out limitedBuffer
	if err := parsed.Execute(&out, data); err != nil {
		return Rendered{}, explain(err, used...)
	}
	return Rendered{Content: out.content, UsesSecret: len(used) > 0}, nil
}

// withoutLineEnd drops the line break after a value of one line. Editors and echo add one, which is not a part of the
// password. A value of several lines, such as a key, stays as it is.
func withoutLineEnd(value string) string {
	line, _ := strings.CutSuffix(value, "\n")
	if line == value || strings.Contains(line, "\n") {
		return value
	}
	return strings.TrimSuffix(line, "\r")
}

// CheckTemplate finds the mistakes in an entry's template that do not depend on the machine: its syntax, and unknown
// fields and values outside of any if, range and with.
func (e Entry) CheckTemplate(text []byte) error {
	parsed, data, err := e.parse(text, Machine{}, func(string) (string, error) { return "", nil })
	if err != nil || parsed.Tree == nil {
		return explain(err)
	}

	for _, node := range parsed.Root.Nodes {
		action, isAction := node.(*parse.ActionNode)
		if !isAction {
			continue
		}
		for _, command := range action.Pipe.Cmds {
			for _, argument := range command.Args {
				field, isField := argument.(*parse.FieldNode)
				if isField && field.Ident[0] != "Labels" && !has(data, field.Ident) {
					location, _ := parsed.ErrorContext(field)
					return fmt.Errorf("%s: %s is not set; %s", location, field, knownNames(data, field.Ident[0]))
				}
			}
		}
	}
	return nil
}

func has(value any, names []string) bool {
	for _, name := range names {
		value = optional(value, name)
	}
	return value != nil
}

func knownNames(data map[string]any, first string) string {
	if first == "Values" {
		return "add it to the entry's values, or use default"
	}
	return "a template has ." + strings.Join(slices.Sorted(maps.Keys(data)), ", .")
}

// parse returns the template, and the data to run it with.
func (e Entry) parse(
	text []byte, m Machine, secret func(string) (string, error),
) (*template.Template, map[string]any, error) {
	values, err := decodeValues(e.Values)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: invalid values: %w", e.From, err)
	}
	labels := map[string]any{}
	for key, value := range m.Labels {
		labels[key] = value
	}
	data := map[string]any{"Name": m.Name, "Labels": labels, "Values": values, "OS": m.OS, "Arch": m.Arch}

	parsed, err := template.New(e.From).Option("missingkey=error").Funcs(template.FuncMap{
		"secret": secret, "json": quoteJSON, "shell": quoteShell, "default": orDefault,
		"index": required, optionalName: optional,
	}).Parse(string(text))
	if err != nil {
		return nil, nil, err
	}
	for _, defined := range parsed.Templates() {
		allowMissingInDefault(defined.Root)
	}
	return parsed, data, nil
}

// decodeValues returns whole numbers as int64, so that "eq .Values.port 80" works. Others stay as they were written.
func decodeValues(encoded json.RawMessage) (any, error) {
	values := map[string]any{}
	if len(encoded) == 0 {
		return values, nil
	}
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	err := decoder.Decode(&values)
	return withIntegers(values), err
}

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
	case map[string]any:
		for key := range value {
			value[key] = withIntegers(value[key])
		}
	}
	return value
}

// explain shortens an error of text/template, and hides the values of the secrets in it.
func explain(err error, secrets ...string) error {
	if err == nil {
		return nil
	}
	text := strings.TrimPrefix(err.Error(), "template: ")
	for _, value := range secrets {
		quoted := strconv.Quote(value)
		for _, form := range []string{value, quoted[1 : len(quoted)-1]} {
			if form != "" {
				text = strings.ReplaceAll(text, form, "[secret]")
			}
		}
	}

	// Go writes: FILE:LINE:COLUMN: executing "FILE" at <.Labels.role>: map has no entry for key "role"
	location, rest, found := strings.Cut(text, ` executing "`)
	if _, action, hasAction := strings.Cut(rest, `" at <`); found && hasAction {
		action, cause, _ := strings.Cut(action, ">: ")
		if strings.HasPrefix(cause, "map has no entry") {
			return fmt.Errorf("%s %s is not set; set it, or use default", location, action)
		}
		return fmt.Errorf("%s %s: %s", location, action, cause)
	}
	if strings.HasSuffix(text, "not defined") { // Ansible's users write {{ port }}.
		text += "; to use a value, write .Values.NAME"
	}
	return errors.New(text)
}

type limitedBuffer struct{ content []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if len(b.content)+len(p) > maxRendered {
		return 0, fmt.Errorf("a template's result has more than %d MiB", maxRendered>>20)
	}
	b.content = append(b.content, p...)
	return len(p), nil
}

// quoteJSON returns a value in JSON, which is valid YAML too. A string gets its quotes.
func quoteJSON(value any) (string, error) {
	if text, isText := value.(string); isText && !utf8.ValidString(text) {
		return "", errors.New("JSON cannot hold this value, because it is not UTF-8 text")
	}
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return strings.TrimSuffix(out.String(), "\n"), err
}

// quoteShell returns a value as one word of sh.
func quoteShell(value any) string {
	return "'" + strings.ReplaceAll(fmt.Sprint(value), "'", `'\''`) + "'"
}

func orDefault(fallback, value any) any {
	if value == nil || value == "" {
		return fallback
	}
	return value
}

// optional returns an item of nested maps and lists, or nil if there is none.
func optional(value any, keys ...any) any {
	for _, key := range keys {
		items, _ := value.([]any)
		fields, _ := value.(map[string]any)
		position, err := strconv.Atoi(fmt.Sprint(key))
		if err == nil && position >= 0 && position < len(items) {
			value = items[position]
		} else {
			value = fields[fmt.Sprint(key)]
		}
	}
	return value
}

// required replaces Go's own index, which returns an empty value for a missing key.
func required(value any, keys ...any) (any, error) {
	if item := optional(value, keys...); item != nil {
		return item, nil
	}
	return nil, errors.New("it is not set")
}

const optionalName = "_optional"

// allowMissingInDefault rewrites the values that are passed to default, so that reading a missing one is no error.
// Go would otherwise fail at .Labels.zone, before default is called.
func allowMissingInDefault(node parse.Node) {
	var children []parse.Node
	switch node := node.(type) {
	case *parse.ListNode:
		if node != nil {
			children = node.Nodes
		}
	case *parse.ActionNode:
		children = []parse.Node{node.Pipe}
	case *parse.TemplateNode:
		children = []parse.Node{node.Pipe}
	case *parse.IfNode:
		children = []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.RangeNode:
		children = []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.WithNode:
		children = []parse.Node{node.Pipe, node.List, node.ElseList}
	case *parse.PipeNode:
		if node == nil {
			return
		}
		for i, command := range node.Cmds {
			children = append(children, command.Args...)
			switch {
			case !calls(command, "default"):
			case i > 0: // .Labels.zone | default "a"
				makeOptional(node.Cmds[i-1])
			case len(command.Args) == 3: // default "a" .Labels.zone
				value := &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{command.Args[2]}}
				makeOptional(value)
				command.Args[2] = &parse.PipeNode{NodeType: parse.NodePipe, Cmds: []*parse.CommandNode{value}}
			}
		}
	}

	for _, child := range children {
		allowMissingInDefault(child)
	}
}

func calls(command *parse.CommandNode, function string) bool {
	name, isFunction := command.Args[0].(*parse.IdentifierNode)
	return isFunction && name.Ident == function
}

// makeOptional turns .Labels.zone, $.Labels.zone and index .Labels "zone" into a call of optional.
func makeOptional(command *parse.CommandNode) {
	call := func(start parse.Node, names []string) {
		command.Args = []parse.Node{parse.NewIdentifier(optionalName), start}
		for _, name := range names {
			command.Args = append(command.Args,
				&parse.StringNode{NodeType: parse.NodeString, Quoted: strconv.Quote(name), Text: name})
		}
	}

	switch value := command.Args[0].(type) {
	case *parse.FieldNode:
		call(&parse.DotNode{NodeType: parse.NodeDot}, value.Ident)
	case *parse.VariableNode:
		call(&parse.VariableNode{NodeType: parse.NodeVariable, Ident: value.Ident[:1]}, value.Ident[1:])
	case *parse.PipeNode: // in parentheses
		makeOptional(value.Cmds[len(value.Cmds)-1])
	case *parse.IdentifierNode:
		if value.Ident == "index" {
			value.Ident = optionalName
		}
	}
}
