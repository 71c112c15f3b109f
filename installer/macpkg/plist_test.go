package macpkg

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// daemonPlists holds the expected values.
var daemonPlists = map[string]map[string]any{
	"io.pace.node.plist": {
		"Label":             "io.pace.node",
		"ProgramArguments":  []any{"/opt/pace-node/bin/pace-node"},
		"UserName":          "root",
		"GroupName":         "wheel",
		"Umask":             int64(0o077),
		"WorkingDirectory":  "/",
		"RunAtLoad":         true,
		"KeepAlive":         map[string]any{"SuccessfulExit": false},
		"ThrottleInterval":  int64(10),
		"ExitTimeOut":       int64(20),
		"ProcessType":       "Standard",
		"StandardOutPath":   "/var/log/pace-node.log",
		"StandardErrorPath": "/var/log/pace-node.log",
	},
}

func TestDaemonPlists(t *testing.T) {
	found, err := fs.Glob(data, "*.plist")
	if err != nil || len(found) != len(daemonPlists) {
		t.Fatalf("%v, %v", found, err)
	}
	for name, want := range daemonPlists {
		text, err := fs.ReadFile(data, name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ReadPlist(text); err != nil || !reflect.DeepEqual(got, any(want)) {
			t.Errorf("%s: %v\n%v", name, got, err)
		}
	}
}

// Python's plistlib and libimobiledevice's plistutil must accept the plists.
func TestPlistsWithExternalTools(t *testing.T) {
	t.Run("plistlib", func(t *testing.T) {
		python := tool(t, "python3", "python3", "what plistlib makes of the plists")
		for name, want := range daemonPlists {
			file := filepath.Join("..", "..", "packaging", "macos", name)
			text := output(t, exec.Command(python, "-c",
				"import json,plistlib,sys; json.dump(plistlib.load(open(sys.argv[1],'rb')),sys.stdout)", file))
			wantText, err := json.Marshal(want)
			if err != nil {
				t.Fatal(err)
			}
			var a, b any
			if json.Unmarshal([]byte(text), &a) != nil || json.Unmarshal(wantText, &b) != nil ||
				!reflect.DeepEqual(a, b) {
				t.Errorf("%s: %s", name, text)
			}
		}
	})
	t.Run("plistutil", func(t *testing.T) {
		plistutil := tool(t, "plistutil", "libplist-utils", "what plistutil makes of the plists")
		for name := range daemonPlists {
			out := filepath.Join(t.TempDir(), "x.plist")
			// plistutil exits with 0 on errors too, so check its output.
			output := output(t, exec.Command(plistutil, "-f", "xml", "-i",
				filepath.Join("..", "..", "packaging", "macos", name), "-o", out))
			text, err := os.ReadFile(out)
			if err != nil || output != "" {
				t.Fatalf("%s: %s, %v", name, output, err)
			}
			if got, err := ReadPlist(text); err != nil || !reflect.DeepEqual(got, any(daemonPlists[name])) {
				t.Errorf("%s: %v, %v", name, got, err)
			}
		}
	})
}

func TestPlistRefuses(t *testing.T) {
	const head, tail = `<?xml version="1.0"?><plist version="1.0">`, `</plist>`
	for text, message := range map[string]string{
		"":                     "EOF",
		"<html></html>":        "begin with <plist>",
		head + tail:            "is empty",
		head + "<dict>" + tail: "syntax error",
		head + "<dict><string>a</string></dict>" + tail:                              "where a key is expected",
		head + "<dict><key>a</key></dict>" + tail:                                    "has no value",
		head + "<dict><key>a</key><true/><key>a</key><true/></dict>" + tail:          "is duplicated",
		head + "<dict>text</dict>" + tail:                                            "text outside",
		head + "<integer>1x</integer>" + tail:                                        "the integer",
		head + "<date>2026-01-01T00:00:00Z</date>" + tail:                            "<date> is unsupported",
		head + "<true>no</true>" + tail:                                              "<true> with text",
		head + "<string>a<b/></string>" + tail:                                       "inside text",
		head + "<true/><true/>" + tail:                                               "follows the value",
		head + "<true/>" + tail + "x":                                                "follows </plist>",
		head + strings.Repeat("<array>", 40) + strings.Repeat("</array>", 40) + tail: "nested",
	} {
		if _, err := ReadPlist([]byte(text)); !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), message) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
