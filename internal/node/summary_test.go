package node

import (
	"reflect"
	"testing"

	"pace-node/internal/wire"
)

// TestSameSummary: a change to any field makes two summaries differ.
func TestSameSummary(t *testing.T) {
	full := wire.Summary{Cluster: "c", Members: []string{"a", "b"}, Total: 2}
	if !sameSummary(full, wire.Summary{Cluster: "c", Members: []string{"a", "b"}, Total: 2}) {
		t.Error("equal ones differ")
	}
	for i := range reflect.TypeFor[wire.Summary]().NumField() {
		other := full
		switch f := reflect.ValueOf(&other).Elem().Field(i); f.Kind() {
		case reflect.String:
			f.SetString("other")
		case reflect.Uint64, reflect.Uint8:
			f.SetUint(9)
		case reflect.Slice:
			f.Set(reflect.ValueOf([]string{"a", "c"}))
		case reflect.Struct:
			f.FieldByName("ID").SetString("other")
		default:
			t.Fatalf("field %d is of a kind that this test does not set", i)
		}
		if sameSummary(full, other) {
			t.Errorf("field %s is not compared", reflect.TypeFor[wire.Summary]().Field(i).Name)
		}
	}
}
