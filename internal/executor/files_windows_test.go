package executor_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pace-node/internal/executor"
	"pace-node/internal/executor/client"
	"pace-node/internal/executor/trust"
	placing "pace-node/internal/files"
	"pace-node/internal/format/messages"
	"pace-node/test/bundletest"
)

func TestWindowsPlacesAndRevertsFiles(t *testing.T) { synctest.Test(t, placeAndRevertOnWindows) }

func placeAndRevertOnWindows(t *testing.T) {
	const fleet = "7ca9a882"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, home, shop := bundletest.NewKey(t), trust.Locate(t.TempDir()), t.TempDir()
	must(home.Trust(t.Context(), key.Public))
	var applyErr error
	var options executor.Options
	options.Exec = func(context.Context, string, []string, io.Writer) error {
		defer func() { applyErr = nil }() // The previous apply succeeds.
		return applyErr
	}
	options.CopyLimits = placing.CopyLimits{Original: 100, Edit: 100, Total: 1000, Count: 10}
	machine := client.New(home, options)
	defer machine.Close()

	var serial int64
	push := func(want messages.Phase, sources map[string]string) executor.Status {
		t.Helper()
		list := fmt.Sprintf("files: [{from: shop/, to: '%s\\'}]", shop)
		folder := map[string]string{"pace.yaml": list, "apply.cmd": "exit 0"}
		for name, content := range sources {
			folder["shop/"+name] = content
		}
		request := executor.Request{Fleet: fleet}
		request.Secrets.Signed = []string{key.Secret(t, fleet, "password", 1, `a&b"c\d$e`, "all")}
		serial++
		must(machine.Start(t.Context(), request, bytes.NewReader(key.Bundle(t, fleet, serial, folder))))

		online := func(context.Context, uint8) error { return nil }
		status, err := machine.Finish(t.Context(), online, func(executor.Status) {})
		if err != nil || status.Phase != want || status.RevertError != "" {
			t.Fatalf("push %d: got %+v, %v", serial, status, err)
		}
		return status
	}
	has := func(name, want string) {
		t.Helper()
		if got, _ := os.ReadFile(filepath.Join(shop, name)); string(got) != want {
			t.Fatalf("after push %d, %s has %q, want %q", serial, name, got, want)
		}
	}

	must(os.WriteFile(shop+`\shop.ini`, []byte("original"), 0o644))
	good := map[string]string{"shop.ini": "good", "db/login.tmpl": `{{ secret "password" }}`}
	push(messages.Applied, good)
	has("shop.ini", "good")
	has(`db\login`, `a&b"c\d$e`)

	// A script lets users read the secret. Wine's icacls does nothing, but there the file never looks private.
	must(exec.Command("icacls", shop+`\db\login`, "/grant", "*S-1-5-32-545:R").Run())
	if output := push(messages.Applied, good).Output; output != "" {
		t.Errorf("the second attempt has changed files:\n%s", output)
	}

	applyErr = errors.New("apply fails")
	push(messages.Failed, map[string]string{"shop.ini": "bad", "new/extra.ini": "bad"})
	has("shop.ini", "good")
	has(`db\login`, `a&b"c\d$e`)
	has(`new\extra.ini`, "")
	if _, err := os.Stat(shop + `\new`); err != nil {
		t.Error("a user can now create the folder, and plant a file for a former command:", err)
	}

	// A program has the file open: first for good, and then for a moment.
	busy, err := os.Open(shop + `\shop.ini`)
	must(err)
	defer busy.Close()
	next := map[string]string{"shop.ini": "next"}
	if failure := push(messages.Failed, next).Error; !strings.Contains(failure, "shop.ini: another program") {
		t.Errorf("the error does not name the busy file: %s", failure)
	}
	has("shop.ini", "good")
	if temporaries, _ := filepath.Glob(shop + `\*.tmp~`); len(temporaries) > 0 {
		t.Errorf("%q are left over", temporaries)
	}
	time.AfterFunc(3*time.Second, func() { busy.Close() })
	push(messages.Applied, next)
	has("shop.ini", "next")

	// The first large edit makes the folder for such files, and the second one finds it.
	for range 2 {
		data := strings.Repeat("data", 100)
		must(os.WriteFile(shop+`\shop.ini`, []byte(data), 0o644))
		place := push(messages.Applied, next).SideEffects.SetAside
		if got, err := os.ReadFile(place); string(got) != data {
			t.Fatalf("the large edit is not at %q: %v", place, err)
		}
		for os.Remove(place) == nil && filepath.Base(filepath.Dir(place)) != ".pace-node-set-aside" {
			place = filepath.Dir(place)
		}
		defer os.Remove(filepath.Dir(place))
	}

	push(messages.Applied, map[string]string{"new": "a file in the place of our folder"})
	has("shop.ini", "original")
	has(`db\login`, "")
	has("new", "a file in the place of our folder")
}
