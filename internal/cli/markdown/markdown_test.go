package markdown

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	pacenode "pace-node"
)

func render(source string, width int, colour bool) string {
	canPrint := func(file string) bool { return strings.HasPrefix(file, "docs/") }
	return Render(Page{Markdown: source, File: "docs/a/b.md", CanPrint: canPrint}, width, colour)
}

func TestLayout(t *testing.T) {
	// A ´ stands for a backquote.
	for _, test := range []struct {
		name         string
		width        int
		source, want string
	}{
		{"headings and emphasis", 24, "# One\nSome **bold** and\n*other* words, to fill.\n### Three\nText", `
One
===
    Some bold and other
    words, to fill.

  Three
  -----
    Text`},
		{"inline code stays whole", 24, "Now run ´pacectl a b c´, or ´echo \"a b c d e f g h i j\"´.", `
    Now run
    "pacectl a b c", or
    'echo "a b c d e f g h i j"'.`},
		{"links", 60, "[A](../c.md#d), [B](#e), [C](../../x.go), ![D](https://d.example/), [E](#e), <http://f/>.", `
    A [1], B [2], C [3], D [4], E [2], http://f/.
      [1] pacectl help docs/c.md#d
      [2] pacectl help docs/a/b.md#e
      [3] x.go in the source code
      [4] https://d.example/`},
		{"a long command moves left", 30, "[A](c.md)", `
    A [1]
 [1] pacectl help docs/a/c.md`},
		{"lists", 24, "9. one two three four\n   - inner\n10. ´´´sh\n    ls\n    ´´´\n11. - both", `
     9. one two three
        four
        - inner
    10.

            ls

    11. - both`},
		{"a table that fits", 40, "| A | B |\n|-|-|\n| 日本 | ´a \\| b´ |\n| | c |", `
    A      B
    ----   -----
    日本   a | b
           c`},
		{"a table that is too wide", 24, "| A | B? |\n|-|-|\n| one two | three four five six |\n| | c |", `
    - A: one two
      B? three four
        five six

    - B? c`},
		{"uneven rows", 80, "| A | B |\n|-|-|\n| a |\n| a | b | c |", `
    A   B
    -   -
    a
    a   b`},
		{"a table with a line break", 80, "| A |\n|-|\n| one<br>two |", `
    - A: one
        two`},
		{"HTML", 80, "<!-- block -->\n\na &lt; b<!-- inline --> \\* <name>", `
    a < b * <name>`},
	} {
		got := render(strings.ReplaceAll(test.source, "´", "`"), test.width, false)
		if diff := cmp.Diff(test.want[1:]+"\n", got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", test.name, diff)
		}
	}
}

func TestCodeIsNotIndentedIfThatChangesIt(t *testing.T) {
	for code, language := range map[string]string{
		"cat <<END\na\nEND\n": "sh",
		"#!/bin/sh\nls\n":     "sh",
		"echo 'a\nb'\n":       "sh",
		"echo a\\\nb\n":       "sh",
		"a:\n  b: c\n":        "yaml",
		"{{ .Name }}\n":       "text",
	} {
		inList := "- ```" + language + "\n  " + strings.ReplaceAll(code, "\n", "\n  ") + "```"
		if got := render(inList, 80, false); !strings.HasSuffix(got, "\n"+code) {
			t.Errorf("%q has become %q", code, got)
		}
	}
}

// These read Markdown and escapes without the code under test.
var (
	fencedCode  = regexp.MustCompile("(?ms)^ *```\\w*\n(.*?)^ *```$")
	inlineCode  = regexp.MustCompile("`` .+? ``|`[^`\n]+`")
	destination = regexp.MustCompile(`\]\([^)]*\)`)
	letters     = regexp.MustCompile(`\pL+`)
	escape      = regexp.MustCompile("\x1b\\[[0-9;]*m")
	colouredRun = regexp.MustCompile("\x1b\\[[0-9;]*36m[^\x1b]*")
	unbreakable = regexp.MustCompile(`^ *(- |\d+\. )?\S+( \[\d+\]\S*)?$|^ *\[\d+\] `)
)

func TestRealPagesLoseNothingAndFit(t *testing.T) {
	err := fs.WalkDir(pacenode.Documentation, ".", func(file string, _ fs.DirEntry, err error) error {
		if !strings.HasSuffix(file, ".md") {
			return err
		}
		source, err := fs.ReadFile(pacenode.Documentation, file)
		t.Run(file, func(t *testing.T) {
			for _, width := range []int{1, 80} {
				coloured := render(string(source), width, true)
				checkNothingIsLost(t, string(source), escape.ReplaceAllString(coloured, ""))
				checkFits(t, coloured, width)
			}
			if strings.Contains(render(string(source), 80, false), "\x1b") {
				t.Error("it has escapes without colour")
			}
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func checkNothingIsLost(t *testing.T, source, shown string) {
	source = strings.ReplaceAll(source, "<br>", " ")
	lines := strings.Split(shown, "\n")
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	for _, block := range fencedCode.FindAllStringSubmatch(source, -1) {
		for line := range strings.Lines(block[1]) {
			if !slices.Contains(lines, strings.TrimSpace(line)) {
				t.Errorf("this line of code is not whole: %s", line)
			}
		}
	}

	prose := fencedCode.ReplaceAllString(source, "")
	for _, code := range inlineCode.FindAllString(prose, -1) {
		if !strings.Contains(shown, strings.ReplaceAll(strings.Trim(code, "` "), `\|`, "|")) {
			t.Errorf("%s is not whole", code)
		}
	}

	unmatched := map[string]int{}
	for _, word := range letters.FindAllString(shown, -1) {
		unmatched[word]++
	}
	for _, word := range letters.FindAllString(destination.ReplaceAllString(prose, " "), -1) {
		if unmatched[word]--; unmatched[word] < 0 {
			t.Errorf("the word %q is lost", word)
		}
	}
}

// checkFits fails if a line is too long, although it could be broken.
func checkFits(t *testing.T, coloured string, width int) {
	for line := range strings.SplitSeq(coloured, "\n") {
		text := escape.ReplaceAllString(line, "")
		codeAsWord := escape.ReplaceAllString(colouredRun.ReplaceAllString(line, "code"), "")
		if columns(text) > width && !unbreakable.MatchString(codeAsWord) {
			t.Errorf("wider than %d columns: %s", width, text)
		}
	}
}
