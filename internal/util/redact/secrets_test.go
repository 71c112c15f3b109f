package redact

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestMaskerHidesValuesInAnySplit(t *testing.T) {
	var values [][]byte
	for _, value := range []string{
		"correct-horse\n", "horse-battery", "correct-horse-staple", "7-bytes", "it's a secret",
		"user=admin\npin=1\npassword=hunter2\n", "one\ntwo\nthree\n", `a&b"c\d$e'f`,
	} {
		values = append(values, []byte(value))
	}

	for text, want := range map[string]string{
		"+ mysql -pcorrect-horse db\n":            "+ mysql -p[secret] db\n",
		"correct-horse":                           "[secret]",
		"correct-horse-staple, correct-horse-st":  "[secret], [secret]-st",
		"correct-horse-battery!":                  "[secret]!",
		"7-bytes correct-hors":                    "7-bytes correct-hors",
		`+ echo 'it'\''s a secret'`:               "+ echo '[secret]'",
		"<user=admin\npin=1\npassword=hunter2\n>": "<[secret]\n>",
		"line 3: password=hunter2: not found":     "line 3: [secret]: not found",
		`PASSWORD='a&b"c\d$e'\''f'`:               "PASSWORD='[secret]'",
		`{"password": "a&b\"c\\d$e'f"}`:           `{"password": "[secret]"}`,
		`{"key": "one\ntwo\nthree\n"}`:            `{"key": "[secret]\n"}`,
		"one\r\ntwo\r\nthree, one two three, one": "[secret], [secret], one",
	} {
		for size := 1; size <= len(text); size++ {
			var out strings.Builder
			m := NewMasker(&out, NewMasks(values))
			for piece := range slices.Chunk([]byte(text), size) {
				m.Write(piece)
			}
			m.Flush()
			if out.String() != want {
				t.Fatalf("in pieces of %d: got %q, want %q", size, out.String(), want)
			}
		}
	}

	if got := string(MaskFrom([]byte("a correct-horse b"), 5, NewMasks(values))); got != "[secret] b" {
		t.Errorf("a value that is cut off became %q", got)
	}
}

func TestMaskerHidesWhatSurroundsARedactedKey(t *testing.T) {
	const value = `{"password":"swordfish","key":"-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n",` +
		`"token":"swordfish"}`
	leaks := func(values ...[]byte) bool {
		var out strings.Builder
		m := NewMasker(&out, NewMasks(values))
		r := Redactor{To: m}
		r.Write([]byte(value))
		r.Flush()
		m.Flush()
		return strings.Contains(out.String(), "swordfish")
	}

	if leaks([]byte(value)) {
		t.Error("a part of the value was printed")
	}
	if !leaks() {
		t.Error("control: a text that is no secret was hidden")
	}
}

// This is the masking that "pacectl diff" needs for 500 changed files.
func BenchmarkMaskManyFiles(b *testing.B) {
	file := strings.Repeat("setting = a usual value\n", 20)
	for _, count := range []int{1, 10, 100} {
		b.Run(fmt.Sprint(count, "-secrets"), func(b *testing.B) {
			var values [][]byte
			for i := range count {
				values = append(values, fmt.Appendf(nil, `%d: it's a "secret" & long`, i))
			}
			for b.Loop() {
				masks := NewMasks(values)
				for range 2 * 500 {
					MaskFrom([]byte(Keys(file)), 0, masks)
				}
			}
		})
	}
}
