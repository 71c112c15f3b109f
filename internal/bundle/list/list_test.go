package list_test

import (
	"path"
	"testing"

	"pace-node/internal/bundle/list"
)

var web1 = list.Machine{
	ID: "n1", Name: "web1", OS: "linux", Arch: "arm64", Labels: map[string]string{"role": "web", "rack-id": "7"},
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

func TestInstalledFilesAreOursOnEachSystem(t *testing.T) {
	for destination, want := range map[string]error{
		`C:\Program Files\Pace\pacectl.exe`:               list.ErrOurs,
		`D:\program files\PACE\version.dll`:               list.ErrOurs,
		`C:\PROGRA~1\Pace\pace-node.exe`:                  list.ErrOurs,
		`C:\ProgramData\pace-node\trusted-keys`:           list.ErrOurs,
		"/Library/LaunchDaemons/io.pace.node.plist":       list.ErrOurs,
		"/Library/LaunchDaemons/io.pace.node.other.plist": list.ErrOurs,
		"/etc/manpaths.d/io.pace.node":                    list.ErrOurs,
		`C:\Program Files\Pacemaker\a.ini`:                nil,
		`C:\ProgramData\pace-hello.txt`:                   nil,
		"/Library/LaunchDaemons/com.example.shop.plist":   nil,
	} {
		t.Run(destination, func(t *testing.T) {
			if got := list.CheckNotOurs(destination); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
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
