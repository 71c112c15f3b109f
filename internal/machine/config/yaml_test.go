package config

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"
)

func inUTF16(text string) string {
	file := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		file = append(file, byte(unit), byte(unit>>8))
	}
	return string(file)
}

// savedForms returns a text as editors save it, after two other lines.
func savedForms(text string) map[string]string {
	text = "# Malmö\nfirst: {a: 'ö'}\n" + text + "\n"
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	forms := map[string]string{"LF": text, "CRLF": crlf, "BOM": "\ufeff" + crlf}
	if strings.ToValidUTF8(text, "") == text {
		forms["UTF-16"] = inUTF16(crlf)
	}
	return forms
}

func TestYAMLThatDiffersFromWhatWasTypedIsRefusedWithItsLineAndCause(t *testing.T) {
	for _, c := range []struct {
		text  string
		line  int // in text
		cause string
	}{
		{"only: ! role=db", 1, "!"},
		{"a:\n  - {ö: ü, then: ! grep x}", 2, "!"},
		{"a: [! b]", 1, "!"},
		{"a: [b=c, !d=e]\nf: g", 1, "!"},
		{"a: ! [b]", 1, "!"},
		{"a: &a ! b", 1, "!"},
		{"a: !secret b", 1, "!"},
		{"a:\n  ! b", 2, "!"},
		{`a: & "C:/x.exe"`, 1, "&"},
		{"a: [*.iso]", 1, "*"},
		{"a: b\nc: *star", 2, "*"},
		{`a: echo "a # b" >/c`, 1, "#"},
		{`a: sed -i 's/x  #y//' /c`, 1, "#"},
		{"a:\n- b\n  - c", 2, "indented"},
		{"a:\n  \u00a0b: c", 2, "space"},
		{`dir: "C:\temp\new"`, 1, "single quotes"},
		{`a: !!str "copy x d:\new"`, 1, "single quotes"},
		{`a: "\"C:\tools\""`, 1, "single quotes"},
		{`a: "\\nas\tools"`, 1, "single quotes"},
		{`a: ".\tools"`, 1, "single quotes"},
		{`a: "%TEMP%\new"`, 1, "single quotes"},
		{`a: "shop\bin"`, 1, "single quotes"},
		{`a: "CORP\robert"`, 1, "single quotes"},
		{`a: "\033[0m"`, 1, "single quotes"},
		{`a: "ls My\ Files"`, 1, "single quotes"},
		{`a: "-Path:C:\temp"`, 1, "single quotes"},
		{`a: "E:\a-b"`, 1, "single quotes"},
		{`a: "C:\t"`, 1, "single quotes"},
		{`a: "run .\test.ps1"`, 1, "single quotes"},
		{`a: "del %TEMP%\new.txt"`, 1, "single quotes"},
		{`a: "cmd /c .\nssm.exe"`, 1, "single quotes"},
		{`a: "HKLM:\new"`, 1, "single quotes"},
		{`a: "C:\x64"`, 1, "single quotes"},
		{`a: "C:\Users"`, 1, "single quotes"},
		{`a: "C:\Windows"`, 1, "unknown escape"},
		{`a: "C:\"` + "\nb: c", 1, "single quotes"},
		{"a: Malm\xf6", 1, "UTF-8"},
		{"a: b\n# \x93x\x94", 2, "UTF-8"},
		{"a: b\n\x1a", 2, "U+001A"},
		{"a:\n\tb: c", 2, "tab"},
		{"a:\n  b: c\n\td: e", 3, "tab"},
		{"a:\n  b: [c]\n  \td: e", 3, "tab"},
		{"a:\n  b: 1\n  c: 2\n d: 3", 4, "indentation"},
		{"a:\n  - b: 1\n  - c: 2\n  d: 3", 4, "indentation"},
		{"a: echo b: c", 1, "quotes"},
		{"a: 1\nb:2\nc: 3", 2, "colon"},
		{"a: 'b\nc: d\ne: f", 1, "close"},
		{"a: \"b\nc: d\ne: \"f\"", 1, "close"},
		{"a: [b, c\nd: e", 1, "bracket"},
		{`a: "C:\\shop\temp"`, 1, "single quotes"},
		{"a: >5", 1, ">"},
		{"a: >=5", 1, ">"},
		{"a:\u00a0b\nc: d", 1, "space"},
		{"a: @b", 1, "@"},
		{"a: b\n---\nc: d", 2, "document"},
	} {
		for form, file := range savedForms(c.text) {
			_, err := ReadMapping([]byte(file), MaxFile)
			got := fmt.Sprint(err)
			if !strings.HasPrefix(got, fmt.Sprintf("line %d: ", c.line+2)) || !strings.Contains(got, c.cause) {
				t.Errorf("%q with %s: got %v", c.text, form, err)
			}
		}
	}
}

// valueOf returns a text, or the first item of a list.
func valueOf(node *yaml.Node) string {
	if node.Kind == yaml.SequenceNode {
		return node.Content[0].Value
	}
	return node.Value
}

func TestDeliberateYAMLStillWorks(t *testing.T) {
	for text, want := range map[string]string{
		`a: "a\nb"`:               "a\nb",
		`a: "a\tb\r\nnote:\nc\n"`: "a\tb\r\nnote:\nc\n",
		`a: "a:\n  b: 1"`:         "a:\n  b: 1",
		`a: "Done.\nBye 5%\nx"`:   "Done.\nBye 5%\nx",
		`a: "%d%\nx"`:             "%d%\nx",
		`a: "Plan B:\x0ago"`:      "Plan B:\ngo",
		`a: "\e[1m\u00e9"`:        "\x1b[1mé",
		`a: "C:\\temp\\bin\\ x"`:  `C:\temp\bin\ x`,
		`a: "\\\\nas\\tools"`:     `\\nas\tools`,
		"a: \"b\\\n  \\ c\"":      "b c",
		`a: 'C:\temp\new'`:        `C:\temp\new`,
		`a: C:\temp\new`:          `C:\temp\new`,
		`a: "C:\\a\nD:\\new"`:     "C:\\a\nD:\\new",
		`a: '! grep x'`:           "! grep x",
		`a: test ! -e b`:          "test ! -e b",
		"a: |\n  ! grep x #5":     "! grep x #5\n",
		"a: !!str 5":              "5",
		"a: &b c\nd: *b":          "c",
		"a: &default_a c":         "c",
		"a: b # 5 of them":        "b",
		"a: b #comment":           "b",
		"a: 80 #8080":             "80",
		"a: Bob's # it's his":     "Bob's",
		`a: echo "b" # say "b"`:   `echo "b"`,
		"a: b\n  - c":             "b - c",
		"a: b #1":                 "b",
		"a: 30s #60s":             "30s",
		"a:\n- ntp1 #1":           "ntp1",
		"a: b #facade":            "b",
		"a: the '90s # it's old":  "the '90s",
		"a: &common b":            "b",
		"a:\n- tar cf\n  - .":     "tar cf - .",
		"a: !!str\nb1: c":         "",
		`a: "Q:\tWhy\nA:\tSo"`:    "Q:\tWhy\nA:\tSo",
		`a: "Plan B:\ngo"`:        "Plan B:\ngo",
		`a: "x:\n"`:               "x:\n",
		`a: "x:\n\ty"`:            "x:\n\ty",
		`a: "a:\tb"`:              "a:\tb",
		`a: "cd ..\nmkfs.ext4 b"`: "cd ..\nmkfs.ext4 b",
		`a: "cd ..\nls"`:          "cd ..\nls",
		`a: ".\t3600\tIN"`:        ".\t3600\tIN",
		`a: "PATH=%PATH%\necho"`:  "PATH=%PATH%\necho",
		`a: "echo %OS%\r\npause"`: "echo %OS%\r\npause",
		`a: "\\n \\l\nBye"`:       "\\n \\l\nBye",
		`a: "C:\\temp\nDone"`:     "C:\\temp\nDone",
		`a: "Wait\rDone"`:         "Wait\rDone",
		`a: "a\rb"`:               "a\rb",
		`a: "a\0b"`:               "a\x00b",
		"a: b\n---":               "b",
		"a: b\n...":               "b",
	} {
		for form, file := range savedForms(text) {
			if pairs, err := ReadMapping([]byte(file), MaxFile); err != nil || valueOf(pairs[3]) != want {
				t.Errorf("%q with %s: got %v", text, form, err)
			}
		}
	}
}

func TestTooManyItemsAreRefusedBeforeParsing(t *testing.T) {
	file := []byte("a: [" + strings.Repeat("b,", 2<<20) + "]")
	allocations := testing.AllocsPerRun(1, func() {
		if _, err := ReadMapping(file, 16<<20); err == nil {
			t.Error("it was accepted")
		}
	})
	if allocations > 1000 {
		t.Errorf("it took %v allocations", allocations)
	}
}

func TestYAMLInUTF16WithAddedBytesIsRefused(t *testing.T) {
	for _, added := range []string{"\nc: 3\n", "\nc: 33\n"} {
		_, err := ReadMapping([]byte(inUTF16("a: 1\r\nb: 2")+added), MaxFile)
		if !strings.Contains(fmt.Sprint(err), "line 2") {
			t.Errorf("%q: got %v", added, err)
		}
	}
}

func TestYAMLMayEndWithCtrlZ(t *testing.T) {
	if nodes, err := ReadMapping([]byte("a: b\r\n\x1a"), MaxFile); err != nil || nodes[1].Value != "b" {
		t.Errorf("got %v, %v", nodes, err)
	}
}

func TestJoinedYAMLFilesMayEachHaveAByteOrderMark(t *testing.T) {
	nodes, err := ReadMapping([]byte("\ufeffa: b\r\n\ufeff# more\r\nc: d\r\n\ufeffe: f\r\n\x1a"), MaxFile)
	if err != nil || len(nodes) != 6 || nodes[4].Value != "e" || nodes[4].Line != 4 {
		t.Errorf("got %v, %v", nodes, err)
	}
}
