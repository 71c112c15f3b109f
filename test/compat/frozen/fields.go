package frozen

import (
	"cmp"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Fields describes JSON documents whose readers refuse an unknown field. A key is the name of a document, such as
// "release", or the path of a field, such as "release/id".
type Fields map[string]Field

// Field describes a document, or one of its fields.
type Field struct {
	Optional bool // it is left out while it is not used
	Example  any  // the whole document, with this field in use
}

// Add describes a document and all of its fields, at any depth.
func (f Fields) Add(name string, document reflect.Type) {
	f[name] = Field{Optional: true, Example: reflect.Zero(document).Interface()}
	f.addInside(name, document, reflect.Value.Interface)
}

// addInside adds the fields inside a type. embed returns the whole document that holds a value of that type.
func (f Fields) addInside(parent string, outer reflect.Type, embed func(reflect.Value) any) {
	switch outer.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		f.addInside(parent, outer.Elem(), func(element reflect.Value) any { return embed(holding(outer, element)) })
		return
	case reflect.Struct:
	default:
		return
	}

	for _, field := range reflect.VisibleFields(outer) {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		isInlined := field.Anonymous && name == ""
		if isInlined || !field.IsExported() || name == "-" {
			continue
		}

		embedField := func(value reflect.Value) any {
			whole := reflect.New(outer).Elem()
			whole.FieldByIndex(field.Index).Set(value)
			return embed(whole)
		}
		name = path.Join(parent, cmp.Or(name, field.Name))
		f[name] = Field{Optional: isOptional(field.Type, options), Example: embedField(nonZero(field.Type))}
		f.addInside(name, field.Type, embedField)
	}
}

func isOptional(field reflect.Type, options string) bool {
	canBeEmpty := field.Kind() != reflect.Struct && field.Kind() != reflect.Array
	return strings.Contains(options, "omitzero") || (canBeEmpty && strings.Contains(options, "omitempty"))
}

// holding returns a pointer, slice or map with one element.
func holding(container reflect.Type, element reflect.Value) reflect.Value {
	switch container.Kind() {
	case reflect.Slice:
		return reflect.Append(reflect.Zero(container), element)
	case reflect.Map:
		entries := reflect.MakeMap(container)
		entries.SetMapIndex(nonZero(container.Key()), element)
		return entries
	default:
		return element.Addr()
	}
}

func nonZero(t reflect.Type) reflect.Value {
	value := reflect.New(t).Elem()
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		value.Set(holding(t, nonZero(t.Elem())))
	case reflect.Struct:
		for field, inner := range value.Fields() {
			if field.IsExported() {
				inner.Set(nonZero(field.Type))
			}
		}
	case reflect.Array:
		value.Index(0).Set(nonZero(t.Elem()))
	case reflect.Bool:
		value.SetBool(true)
	case reflect.String:
		value.SetString("x")
	case reflect.Interface: // Its types are documents of their own.
	default:
		value.Set(reflect.ValueOf(1).Convert(t))
	}
	return value
}

// Names returns what a release stores, for Compare.
func (f Fields) Names() []string { return slices.Sorted(maps.Keys(f)) }

// Compare fails the test unless this version and a release can read each other's documents, as long as nobody uses
// anything new. It returns the new documents and fields, without the fields inside them.
func (f Fields) Compare(t *testing.T, released []string) (added Fields) {
	t.Helper()
	for _, name := range released {
		if _, exists := f[name]; !exists {
			t.Errorf("%s is gone, but that release still writes it; bring it back", name)
		}
	}

	added = Fields{}
	for name, field := range f {
		parent := path.Dir(name)
		hasNewParent := parent != "." && !slices.Contains(released, parent)
		if hasNewParent || slices.Contains(released, name) {
			continue
		}
		added[name] = field
		if !field.Optional {
			t.Errorf("%s is new and always written, so that release refuses the whole document; add omitzero", name)
		}
	}
	return added
}
