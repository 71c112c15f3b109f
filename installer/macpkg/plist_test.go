package macpkg

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"

	"howett.net/plist"
)

// daemonPlists holds the expected values.
var daemonPlists = map[string]map[string]any{
	"io.pace.node.plist": {
		"Label":             "io.pace.node",
		"ProgramArguments":  []any{"/opt/pace-node/bin/pace-node"},
		"UserName":          "root",
		"GroupName":         "wheel",
		"Umask":             uint64(0o077),
		"WorkingDirectory":  "/",
		"RunAtLoad":         true,
		"KeepAlive":         map[string]any{"SuccessfulExit": false},
		"ThrottleInterval":  uint64(10),
		"ExitTimeOut":       uint64(20),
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
		if got, err := readPlist(text); err != nil || !reflect.DeepEqual(got, any(want)) {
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
			if got, err := readPlist(text); err != nil || !reflect.DeepEqual(got, any(daemonPlists[name])) {
				t.Errorf("%s: %v, %v", name, got, err)
			}
		}
	})
}

func readPlist(text []byte) (value any, err error) {
	_, err = plist.Unmarshal(text, &value)
	return value, err
}
