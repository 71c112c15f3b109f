package list_test

import (
	"encoding/json"
	"path"
	"strings"
	"testing"

	"pace-node/internal/bundle/list"
)

var web1 = list.Machine{
	ID: "n1", Name: "web1", OS: "linux", Arch: "arm64", Labels: map[string]string{"role": "web", "rack-id": "7"},
}

func render(text string) (list.Rendered, error) {
	entry := list.Entry{From: "t.tmpl", Values: json.RawMessage(`{"port":8080,"v":1.10,"hosts":["a","b"],"off":false}`)}
	secrets := map[string]string{"password": "a&b\"c\\d$e'f\n", "key": "one\ntwo\n"}
	return entry.Render([]byte(text), web1, func(name string) ([]byte, bool) {
		value, found := secrets[name]
		return []byte(value), found
	})
}

func TestTemplates(t *testing.T) {
	for text, want := range map[string]string{
		`{{ .Name }} {{ .Labels.role }} {{ .OS }}/{{ .Arch }} {{ index .Labels "rack-id" }}`: "web1 web linux/arm64 7",

		`{{ .Values.port }} {{ .Values.v }} {{ eq .Values.port 8080 }}`: "8080 1.10 true",
		`{{ json .Values.hosts }}`:                                      `["a","b"]`,

		`{{ secret "password" }}`:         `a&b"c\d$e'f`,
		`{{ secret "password" | json }}`:  `"a&b\"c\\d$e'f"`,
		`{{ secret "password" | shell }}`: `'a&b"c\d$e'\''f'`,
		`{{ secret "key" }}`:              "one\ntwo\n",

		`{{ .Labels.zone | default "a" }} {{ default "b" .Values.x.y }} {{ .Labels.role | default "c" }}`: "a b web",

		`{{ range .Values.hosts }}{{ $.Labels.zone | default . }}{{ end }}`:      "ab",
		`{{ index .Labels "a-b" | default 1 }} {{ .Values.off | default true }}`: "1 false",
		`{{ if default "" .Labels.gpu }}yes{{ else }}no{{ end }}`:                "no",
	} {
		got, err := render(text)
		if err != nil || string(got.Content) != want || got.UsesSecret != strings.Contains(text, "secret") {
			t.Errorf("%s: got %q, secret %v, %v; want %q", text, got.Content, got.UsesSecret, err, want)
		}
	}
}

func TestAMissingValueFailsWithItsLineAndNoSecret(t *testing.T) {
	for _, action := range []string{
		`.Labels.zone`, `.Values.prot`, `.Nmae`, `index .Labels "zone"`, `secret "other"`, `.Values.port.x`,
		`if .Labels.zone }}{{ end`, `default .Labels.zone .Labels.other`, `secret (secret "password")`,
		`range secret "password" }}{{ end`, `nosuch`,
	} {
		_, err := render("first line\n{{ " + action + " }}")
		if err == nil || !strings.HasPrefix(err.Error(), "t.tmpl:2") || strings.Contains(err.Error(), "a&b") {
			t.Errorf("%s: got %v", action, err)
		}
	}
}

func TestTheLaterEntryWinsOnItsMachines(t *testing.T) {
	all := list.List{Entries: []list.Entry{
		{To: "/etc/motd", From: "all"}, {To: "/etc/issue", From: "db", Only: []string{"role=db"}},
		{To: `C:\motd`, From: "windows"}, {To: "/etc/motd", From: "web", Only: []string{"role=web"}},
		{To: "/etc/motd", From: "other", Only: []string{"n2"}},
	}}
	if got := all.For(web1); len(got) != 1 || got[0].From != "web" {
		t.Errorf("web1 gets %+v", got)
	}
	if got := all.For(list.Machine{OS: "windows"}); len(got) != 1 || got[0].From != "windows" {
		t.Errorf("Windows gets %+v", got)
	}
}

func FuzzTemplate(f *testing.F) {
	f.Add(`{{ define "x" }}{{ . | default 1 }}{{ end }}{{ template "x" }}{{ (.Labels.a) | default (index . 1) }}`)
	f.Fuzz(func(_ *testing.T, text string) {
		_ = list.Entry{From: "t.tmpl"}.CheckTemplate([]byte(text))
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(`{"entries":[{"to":"/etc/a","from":"a.tmpl","template":true,"values":{"a":1},"only":["role=web"],` +
		`"mode":"0640","owner":"a:b"},{"to":"C:\\a","link":"b"},{"to":"/b","absent":true}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		decoded, _ := list.Decode([]byte(text))
		for _, entry := range decoded.For(web1) {
			isClean := path.IsAbs(entry.To) && path.Clean(entry.To) == entry.To
			if mode := entry.NamedMode(); !isClean || (mode != nil && *mode > 0o7777) {
				t.Errorf("accepted %+v", entry)
			}
		}
	})
}
