package doctor

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"io/fs"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pace-node/internal/api"
)

// What the tools of Windows and macOS print, in their own layout. Each value that must stay private contains LEAK.
var toolOutput = map[string]string{
	// Newer versions of Windows end some of these lines with a zero byte.
	"wevtutil": strings.ReplaceAll(`Event[0]
  Log Name: Application
  Source: PaceNode
  Level: Warning`+"\x00"+`
  Description:
Configuration of #4 failed: apply exited with status 1  event=bundle-failed last_line="net user bob LEAK"

Event[1]
  Description:
pace-node crashed before this start: panic: bad invite pace1-AAAAAAAAAAAAAAAAAAAAAALEAKBBBB

goroutine 7 [running]:
`, "\n", "\r\n"),
	"launchctl": `system/io.pace.node = {
	path = /Library/LaunchDaemons/io.pace.node.plist
	state = spawn scheduled
	program = /opt/pace-node/bin/pace-node
	arguments = {
		/opt/pace-node/bin/pace-node
		--provision-helper=/bin/helper LEAK
	}
	environment = {
		HTTPS_PROXY => http://me:LEAK@proxy
		state = LEAK
	}
	runs = 12
	last exit code = 78: EX_CONFIG
	last exit reason = OS_REASON_CODESIGNING
}`,
}

func TestReportFromTheToolsOfWindowsAndMacOS(t *testing.T) {
	run := func(_ context.Context, program string, _ ...string) (string, error) {
		if output, found := toolOutput[program]; found {
			return output, nil
		}
		return "", exec.ErrNotFound
	}

	for _, c := range []struct{ goos, file, want string }{
		{"windows", logFile, "apply exited with status 1"},
		{"windows", logFile, "goroutine 7"},
		{"windows", logFile, "Level: Warning\n"},
		{"darwin", serviceFile, "state = spawn scheduled"},
		{"darwin", serviceFile, "last exit code = 78"},
		{"darwin", serviceFile, "OS_REASON_CODESIGNING"},
	} {
		var sections []section
		for _, tool := range toolsFor(c.goos, "io.pace.node") {
			sections = append(sections, tool.ask(t.Context(), run))
		}
		if text := archived(t, sections, c.file); !strings.Contains(text, c.want) || strings.Contains(text, "LEAK") {
			t.Errorf("%s: want %q and no LEAK in %s:\n%s", c.goos, c.want, c.file, text)
		}
	}
}

// The Event Log gets such lines too, and a collector may parse them.
func TestWithheldJSONStaysValid(t *testing.T) {
	for _, line := range []string{
		`{"msg":"Configuration of #4 failed","last_line":"a \"LEAK\"","event":"bundle-failed"}`,
		`{"msg":"Cannot configure birch: exit code 1","stderr":"LEAK","count":1}`,
		`{"msg":"Audit: run","event":"audit","command":"login LEAK output=LEAK"}`,
	} {
		if got := withoutSecrets(line, nil); !json.Valid([]byte(got)) || strings.Contains(got, "LEAK") {
			t.Errorf("%s became %s", line, got)
		}
	}
}

func TestSecretThatLooksLikeAnAttributeRevealsNothing(t *testing.T) {
	secrets := [][]byte{[]byte("last_line"), []byte("LEAK-key command=backup")}
	for _, line := range []string{`failed last_line="LEAK"`, `error="LEAK-key command=backup"`} {
		if got := withoutSecrets(line, secrets); strings.Contains(got, "LEAK") {
			t.Errorf("%s became %s", line, got)
		}
	}
}

// After a deadlock, the status and the metrics wait for ever. The profiles show where.
func TestReportOfADeadlockedNodeHasItsProfiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := func(ctx context.Context, request api.Request) ([]byte, error) {
			if request.Name != api.GetProfile.Name() {
				<-ctx.Done()
			}
			answer, _ := json.Marshal(api.DebugFile{Content: []byte("stacks\n")})
			return answer, ctx.Err()
		}

		sections, missing := askNode(t.Context(), node)
		if !slices.Equal(missing, []string{"status.json", "metrics.txt"}) {
			t.Errorf("missing: %v", missing)
		}
		if got := archived(t, sections, "goroutines.txt"); got != "stacks\n" {
			t.Errorf("goroutines.txt has %q", got)
		}
	})
}

// archived writes an archive, and returns one of its files.
func archived(t *testing.T, sections []section, name string) string {
	var data bytes.Buffer
	if err := writeArchive(&data, sections, nil); err != nil {
		t.Fatal(err)
	}
	archive, err := zip.NewReader(bytes.NewReader(data.Bytes()), int64(data.Len()))
	if err != nil {
		t.Fatal(err)
	}
	content, err := fs.ReadFile(archive, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
