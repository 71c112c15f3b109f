package formation

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseSeed(t *testing.T) {
	for text, want := range map[string]string{
		"pc": "pc:6674", "pc.lan:7": "pc.lan:7", "127.0.0.1": "127.0.0.1:6674", "[fd00::1]": "[fd00::1]:6674",
	} {
		got, _ := ParseSeed(text)
		equal(t, text, got, want)
	}
	for _, text := range []string{"", ":1", "pc:", "pc:0", "pc:01", "pc:+1", "pc:65536", "fd00::1", "[pc]", "[::1]x",
		"http://pc", "a,b", "a b", "0.0.0.0", strings.Repeat("x", 64), strings.Repeat("x.", 128)} {
		_, err := ParseSeed(text)
		equal(t, text+" is refused", err != nil, true)
	}
}

func TestParsePin(t *testing.T) {
	id, key := strings.Repeat("a", 32), keyOf(1).String()
	valid := id + "@" + key + "," + keyOf(2).String()
	tooMany := valid
	for n := 3; n <= MaxPinKeys+1; n++ {
		tooMany += "," + keyOf(n).String()
	}
	for _, text := range []string{valid, id, id + "@", valid[1:], "A" + valid[1:], valid + ",", valid + "," + key,
		tooMany} {
		_, err := ParsePin(text)
		equal(t, text, err == nil, text == valid)
	}
}

func TestSRVEndpoints(t *testing.T) {
	records := []SRVRecord{
		{Target: "last.", Port: 1, Priority: 2, Weight: 9},
		{Target: "light.lan.", Port: 1, Priority: 1},
		{Target: "weighty.lan.", Port: 1, Priority: 1, Weight: 5},
		{Target: ".", Port: 1},
		{Target: "no-port.lan."},
	}
	equal(t, "endpoints", fmt.Sprint(SRVEndpoints(records)), "[weighty.lan:1 light.lan:1 last.:1] 2")
}

func FuzzSeed(f *testing.F) {
	f.Add("[fd00::1]:7")
	f.Fuzz(func(t *testing.T, text string) {
		if seed, err := ParseSeed(text); err == nil {
			again, _ := ParseSeed(seed)
			equal(t, "parsed twice", again, seed)
		}
	})
}

func FuzzPin(f *testing.F) {
	f.Add(strings.Repeat("a", 32) + "@" + keyOf(1).String())
	f.Fuzz(func(t *testing.T, text string) {
		if pin, err := ParsePin(text); err == nil {
			equal(t, "printed", pin.String(), text)
		}
	})
}
