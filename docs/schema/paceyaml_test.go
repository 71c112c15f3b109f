package schema

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/cli"
)

type object = map[string]any

// paceYAML returns the schema of pace.yaml. Unlike the others, it describes input, so it refuses unknown keys.
func paceYAML() object {
	field := func(description string, types ...string) object {
		if len(types) == 1 {
			return object{"description": description, "type": types[0]}
		}
		return object{"description": description, "type": types}
	}
	with := func(s object, key string, value any) object {
		s[key] = value
		return s
	}
	closed := func(s, properties object) object {
		return with(with(s, "properties", properties), "additionalProperties", false)
	}
	needs := func(key string) object { return object{"required": []string{key}} }

	entry := closed(field("What belongs at one path.", "object"), object{
		"to":     field("The absolute path on the machine. If it ends with /, the file keeps its name.", "string"),
		"from":   field("A file or a subfolder of the bundle. A name that ends in .tmpl is a template.", "string"),
		"link":   field("The target of a symbolic link.", "string"),
		"absent": field("Remove the file or link.", "boolean"),
		"only":   field("The machines that get the entry: labels such as role=web, and names.", "string", "array"),
		"values": field("Values for this entry's templates. Each replaces a shared one.", "object"),
		"owner":  field("USER, USER:GROUP or :GROUP, as names or numbers.", "string", "integer"),
		"mode":   field(`An octal number, such as "0640".`, "string", "integer"),
		"then":   field("A command that runs after one of the entry's files has changed.", "string"),
		"keep":   field("The file stays when its entry leaves the list.", "boolean"),
	})
	entry["required"] = []string{"to"}
	entry["anyOf"] = []object{needs("from"), needs("link"), needs("absent")}

	machine := closed(field("A machine, by its name.", "object", "null"), object{
		"labels": with(field("The labels that it is expected to have. This assigns none.", "object"),
			"additionalProperties", object{"type": []string{"string", "number", "boolean"}}),
		"values": field("Its own values. Each replaces a shared one.", "object"),
		"os":     with(field("Its system. The default is linux.", "string"), "enum", paceyaml.Systems),
		"arch":   with(field("Its processor. The default is amd64.", "string"), "enum", paceyaml.Architectures),
	})

	keys := object{
		"files":  with(field("The files that machines get.", "array", "null"), "items", entry),
		"values": field("Values for all templates and scripts.", "object", "null"),
		"machines": with(field("The machines, for templates and pacectl render.", "object", "null"),
			"additionalProperties", machine),
	}
	for _, flag := range cli.OptionsOfFile() {
		types := map[string][]string{
			"bool": {"boolean"}, "int": {"integer"}, "string": {"string"}, "stringArray": {"array", "string"},
		}[flag.Value.Type()]
		if types == nil { // a duration, which may be 0
			types = []string{"string", "integer"}
		}
		_, usage := pflag.UnquoteUsage(flag)
		option := field("As push --"+flag.Name+": "+usage+".", types...)
		keys[flag.Name] = option
		keys[strings.ReplaceAll(flag.Name, "-", "_")] = option
	}

	top := closed(field("A bundle's files, values and machines, and options of pacectl push.", "object", "null"), keys)
	return with(with(top, "$schema", "https://json-schema.org/draft/2020-12/schema"), "title", "pace.yaml")
}

func TestTheSchemaOfPaceYAML(t *testing.T) {
	validate := func(text []byte) error {
		var value any
		must(t, yaml.Unmarshal(text, &value))
		encoded, err := json.Marshal(value)
		must(t, err)
		return Validate("pace-yaml", encoded)
	}

	examples, _ := filepath.Glob("../examples/*/pace.yaml")
	for _, file := range examples {
		text, err := os.ReadFile(file)
		must(t, err)
		if err := validate(text); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
	for text, isValid := range map[string]bool{
		"machines: {a: {labels: {rack: 7}, os: windows, values: {b: [c]}}, d: }": true,
		"vaules: {}": false, "key: x": false, "files: [{to: /a}]": false, "machines: {a: {role: web}}": false,
	} {
		if err := validate([]byte(text)); (err == nil) != isValid {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
