package wire

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"pace-node/test/textforms"
)

func TestParseFacts(t *testing.T) {
	for output, wantError := range map[string]bool{
		"model=T14\n": false, "\ufeffmodel=T14 \r\n\r\nserial=\r\n": false,
		"model=T14\nos=plan9": true, "warning\nmodel=T14": true, "Model=x\nmodel=T14": true,
	} {
		facts := ParseFacts(output)
		_, failed := facts[FactScriptError]
		delete(facts, FactScriptError)
		if failed != wantError || !maps.Equal(facts, Facts{"model": "T14"}) {
			t.Errorf("%q: got %v, and an error: %v", output, facts, failed)
		}
	}
}

func TestFactsAreReadInEveryForm(t *testing.T) {
	for name, output := range textforms.Of("site=Malmö\nmodel=T14\n") {
		if facts := ParseFacts(output); !maps.Equal(facts, Facts{"site": "Malmö", "model": "T14"}) {
			t.Errorf("%s: got %v", name, facts)
		}
	}
	if facts := ParseFacts("site=Malm\ufffd\n"); facts[FactScriptError] == "" {
		t.Errorf("a lost letter is not reported: %v", facts)
	}
}

func TestCutValueIsReported(t *testing.T) {
	for size, wantError := range map[int]bool{maxFactValue: false, maxFactValue + 1: true} {
		facts := ParseFacts("path=" + strings.Repeat("x", size))
		if _, failed := facts[FactScriptError]; failed != wantError || len(facts["path"]) != maxFactValue {
			t.Errorf("%d bytes: got %v", size, facts)
		}
	}
}

func TestSystemIsNamedForPeople(t *testing.T) {
	for want, facts := range map[string]Facts{
		"Debian 12":           {"os": "linux", "distribution": "debian", "release": "12"},
		"Windows Server 2022": {"os": "windows", "distribution": "windows", "release": "Server 2022"},
		"macOS 15.5":          {"os": "darwin", "distribution": "macos", "release": "15.5"},
		"linux":               {"os": "linux"},
	} {
		if got := facts.System(); got != want {
			t.Errorf("%v: got %q, want %q", facts, got, want)
		}
	}
}

// Otherwise the leader would refuse all facts of a machine because of its script.
func TestScriptLeavesRoomForBuiltInFacts(t *testing.T) {
	for _, value := range []string{"x", strings.Repeat("ä", 45), strings.Repeat("€", 99), "\x1b[2J\xff\u202e"} {
		output := ""
		for i := range 100 {
			output += fmt.Sprintf("fact-%d=%s\n", i, value)
		}
		facts := ParseFacts(output)
		for _, name := range append([]string{FactScriptSucceeded}, BuiltInFacts...) {
			facts.Set(name, strings.Repeat("x", 30))
		}
		for _, mayBeLong := range []string{"distribution", "release", "kernel", "address", FactScriptError} {
			facts.Set(mayBeLong, strings.Repeat("x", 500))
		}
		if !facts.Valid() || facts["fact-0"] == "" {
			t.Errorf("%q: got %v", value, facts)
		}
	}
}
